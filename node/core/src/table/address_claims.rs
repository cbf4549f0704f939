//! An index of addresses, ports or names that several objects may claim at once.

use std::collections::BTreeSet;
use std::hash::Hash;
use std::net::IpAddr;

use smallvec::SmallVec;

use super::shared::SharedMap;

/// The claimants of each address, sorted. The first one owns the address.
#[derive(Clone, Debug)]
pub(super) struct AddressClaims<T, A = IpAddr>(SharedMap<A, SmallVec<[T; 1]>>);

impl<T, A> Default for AddressClaims<T, A> {
    fn default() -> Self {
        AddressClaims(SharedMap::default())
    }
}

impl<T: Ord + Clone, A: Copy + Ord + Hash> AddressClaims<T, A> {
    pub(super) fn get(&self, address: A) -> Option<&T> {
        self.all(address).first()
    }

    pub(super) fn all(&self, address: A) -> &[T] {
        self.all_of(&address)
    }

    pub(super) fn addresses(&self) -> impl Iterator<Item = A> {
        self.0.iter().map(|(address, _)| *address)
    }

    /// The addresses that have other claimants in an earlier version. They may repeat.
    pub(super) fn changed_since<'c>(&'c self, earlier: &'c Self) -> impl Iterator<Item = A> {
        let changed = self.0.diff(&earlier.0, PartialEq::eq).into_iter().chain(earlier.0.diff(&self.0, PartialEq::eq));
        changed.map(|(address, _)| *address)
    }
}

impl<T: Ord + Clone, A: Clone + Ord + Hash> AddressClaims<T, A> {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether one is an unchanged clone of the other.
    pub(super) fn same(&self, other: &Self) -> bool {
        self.0.same(&other.0)
    }

    /// The claimants of an address that cannot be copied.
    pub(super) fn all_of(&self, address: &A) -> &[T] {
        self.0.get(address).map_or(&[], SmallVec::as_slice)
    }

    pub(super) fn remove<'a>(&mut self, of: &T, addresses: impl IntoIterator<Item = &'a A>)
    where
        A: 'a,
    {
        for address in addresses {
            let Some(claims) = self.0.get_mut(address) else { continue };
            claims.retain(|other| other != of);
            if claims.is_empty() {
                self.0.remove(address);
            }
        }
    }

    pub(super) fn add<'a>(&mut self, of: &T, addresses: impl IntoIterator<Item = &'a A>)
    where
        A: 'a,
    {
        for address in addresses {
            let Some(claims) = self.0.get_or_default(address) else { continue };
            if let Err(at) = claims.binary_search(of) {
                claims.insert(at, of.clone());
            }
        }
    }

    /// Replaces the claims of one object. Returns the addresses that it has gained or lost; no others are written.
    pub(super) fn replace<'a, I: IntoIterator<Item = &'a A>>(&mut self, of: &T, before: I, now: I) -> Vec<&'a A>
    where
        A: 'a,
    {
        let [before, now] = [before, now].map(BTreeSet::from_iter);
        self.remove(of, before.difference(&now).copied());
        self.add(of, now.difference(&before).copied());
        before.symmetric_difference(&now).copied().collect()
    }
}
