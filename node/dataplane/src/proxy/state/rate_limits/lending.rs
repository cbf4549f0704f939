//! How the owner of a key lends tokens, and how other peers borrow them. Pure: the time is an argument.
//!
//! The owner has the key's only GCRA bucket. Every token is taken from it before it is used, so borrowers can never
//! admit more than the bucket gives. All times are nanoseconds, and only durations travel between peers.

use meshgate_core::limit::spend;

use crate::proxy::state::limits::keys::Expiring;

const MILLISECOND: u64 = 1_000_000;
/// A loan covers the borrower's requests of this long, and at most the limit's tokens of this long. A limit below 40 a
/// second is therefore lent one token at a time, and is exact.
const LOAN_WINDOW: u64 = 50 * MILLISECOND;
/// The time after which borrowed tokens are void, so that peers cannot save up a larger burst.
const LOAN_LIFETIME: u64 = 1_000 * MILLISECOND;
/// The pause between a borrower's calls while the bucket is empty.
const EMPTY_PAUSE: u64 = 20 * MILLISECOND;
/// A loan takes at most this fraction of the bucket, so that one peer does not hold tokens that another needs.
const SPARE_DIVISOR: u64 = 8;

/// The size of a bucket and the speed at which it fills.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Rate {
    /// The time for one token; at least 1.
    pub interval: u64,
    /// The tokens of a full bucket; at least 1.
    pub burst: u32,
}

impl Rate {
    pub(super) fn new(interval: u64, burst: u32) -> Rate {
        Rate { interval: interval.max(1), burst: burst.max(1) }
    }

    /// The rates for a key's owner, for its backup, and for a peer that reaches neither. Those of one group of `live`
    /// peers add up to at most twice the first. A minority, which has `lost` more peers, gets only its proportion.
    pub(super) fn budgets(self, live: usize, lost: usize) -> [Rate; 3] {
        let (live, lost) = (live as u64, lost as u64);
        let group = if live >= lost { self } else { self.fraction(live, live + lost) };
        [group, group.fraction(1, 2), group.fraction(1, 2 * live)]
    }

    fn fraction(self, parts: u64, of: u64) -> Rate {
        let burst = (u64::from(self.burst) * parts).div_ceil(of);
        Rate::new(self.interval.saturating_mul(of) / parts, u32::try_from(burst).unwrap_or(self.burst))
    }

    /// The time in which an empty bucket fills.
    fn refill(self) -> u64 {
        self.interval.saturating_mul(self.burst.into())
    }

    /// The tokens in a bucket that is full at `until`.
    fn available(self, until: u64, now: u64) -> u64 {
        self.refill().saturating_sub(until.saturating_sub(now)) / self.interval
    }

    /// Short enough that the bucket does not overflow meanwhile.
    fn pause(self) -> u64 {
        EMPTY_PAUSE.min(self.refill() / 2)
    }
}

/// A request for tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Ask {
    pub rate: Rate,
    /// The most tokens that the borrower wants.
    pub tokens: u32,
    /// The borrower is refusing requests, so it will use at once whatever it gets.
    pub urgent: bool,
}

/// The reply to an [`Ask`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Loan {
    /// The tokens that are lent. Zero refuses the request.
    pub tokens: u32,
    /// The tokens that are left in the bucket.
    pub remaining: u32,
    /// The time until the bucket has a token.
    pub next_in: u64,
    /// The time until the bucket is full.
    pub full_in: u64,
}

/// The decision about one request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Verdict {
    /// Whether the request is within the limit.
    pub admitted: bool,
    /// The requests that would be admitted now, as far as this peer knows.
    pub remaining: u32,
    /// The time until a refused client can try again.
    pub retry_in: u64,
    /// The time until the whole burst is available.
    pub full_in: u64,
}

/// Takes tokens from the bucket that is full at `until`.
pub(super) fn lend(until: &mut u64, ask: Ask, now: u64) -> Loan {
    let (rate, mut tokens) = (ask.rate, 0);
    if let Some(next) = spend(*until, now, rate.interval, rate.burst - 1) {
        let left = rate.available(next, now);
        let spare = if ask.urgent { left } else { left / SPARE_DIVISOR };
        let extra = spare.min((LOAN_WINDOW / rate.interval).min(ask.tokens.into()).saturating_sub(1));
        *until = next.saturating_add(extra * rate.interval);
        tokens = 1 + extra;
    }
    let full_in = until.saturating_sub(now);
    Loan {
        tokens: u32::try_from(tokens).unwrap_or(u32::MAX),
        remaining: u32::try_from(rate.available(*until, now)).unwrap_or(u32::MAX),
        next_in: full_in.saturating_sub(rate.refill() - rate.interval),
        full_in,
    }
}

/// Decides a request with a bucket of this peer.
pub(super) fn charge(until: &mut u64, rate: Rate, now: u64) -> Verdict {
    let loan = lend(until, Ask { rate, tokens: 1, urgent: false }, now);
    Verdict { admitted: loan.tokens > 0, remaining: loan.remaining, retry_in: loan.next_in, full_in: loan.full_in }
}

/// What a peer knows about a key that another peer owns.
#[derive(Debug, Default)]
pub(super) struct Borrower {
    /// Borrowed tokens that are not used yet.
    tokens: u32,
    /// The requests since `asked_at`.
    demand: u32,
    /// The owner's tokens after the last loan.
    remaining: u32,
    asked_at: u64,
    /// The owner's bucket is empty, and is not asked before this time; zero if it is not empty.
    empty_until: u64,
    full_at: u64,
}

impl Borrower {
    /// Decides a request without the owner, if that is possible.
    pub(super) fn decide(&mut self, now: u64) -> Option<Verdict> {
        if now >= self.asked_at + LOAN_LIFETIME {
            self.tokens = 0;
        }
        (self.tokens > 0 || now < self.empty_until).then(|| {
            self.demand = self.demand.saturating_add(1);
            self.use_token(now)
        })
    }

    /// Returns what to ask the owner for a request that [`Borrower::decide`] has left open.
    pub(super) fn ask(&mut self, rate: Rate, now: u64) -> Ask {
        let demand = u64::from(std::mem::take(&mut self.demand)) + 1;
        let elapsed = now.saturating_sub(std::mem::replace(&mut self.asked_at, now));
        // Loans at most double, so that a short spike borrows little that it does not use.
        let tokens = (demand * LOAN_WINDOW / elapsed.max(1)).clamp(1, 2 * demand);
        let urgent = self.empty_until > 0 && now < self.empty_until.saturating_add(rate.interval.max(rate.pause()));
        if urgent {
            // The bucket has only just begun to fill. This call gets what there is, and other requests need not ask.
            self.empty_until = now + rate.pause();
        }
        Ask { rate, tokens: u32::try_from(tokens).unwrap_or(u32::MAX), urgent }
    }

    /// Stores the owner's reply, and decides the request that asked.
    pub(super) fn receive(&mut self, rate: Rate, loan: Loan, now: u64) -> Verdict {
        self.tokens = self.tokens.saturating_add(loan.tokens);
        self.remaining = loan.remaining;
        self.full_at = now.saturating_add(loan.full_in);
        self.empty_until = if loan.remaining == 0 { now.saturating_add(loan.next_in.max(rate.pause())) } else { 0 };
        self.use_token(now)
    }

    fn use_token(&mut self, now: u64) -> Verdict {
        let admitted = self.tokens > 0;
        self.tokens = self.tokens.saturating_sub(1);
        Verdict {
            admitted,
            remaining: self.remaining.saturating_add(self.tokens),
            retry_in: self.empty_until.saturating_sub(now),
            full_in: self.full_at.saturating_sub(now),
        }
    }
}

impl Expiring for Borrower {
    fn expires(&self) -> u64 {
        self.empty_until.max(self.asked_at + if self.tokens > 0 { LOAN_LIFETIME } else { LOAN_WINDOW })
    }
}

#[cfg(test)]
mod tests;
