//! Feeds DNS packets to the lookups of a pod, as its queue would.

use std::cell::RefCell;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use etherparse::TcpHeader;
use hickory_proto::op::{Message, OpCode, Query};
use hickory_proto::rr::rdata::{A, CNAME};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use meshgate_core::resource::{EgressPolicy, EgressRule, Resource};
use meshgate_core::snapshot::{Kind, SnapshotId};

use super::records::{HARD_LIMIT, MAX_RECORDS};
use super::response::MAX_ADDRESSES;
use super::*;

const POD: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1));
const NOTHING: [&str; 0] = [];

fn address(number: usize) -> Ipv4Addr {
    Ipv4Addr::from_bits(0xc612_0000 + number as u32)
}

fn name(text: &str) -> Name {
    Name::from_ascii(format!("{text}.")).unwrap()
}

fn alias(from: &str, to: &str) -> Record {
    Record::from_rdata(name(from), 0, RData::CNAME(CNAME(name(to))))
}

fn at(host: &str, number: usize) -> Record {
    Record::from_rdata(name(host), 0, RData::A(A(address(number))))
}

fn response(asked: Name, answers: impl IntoIterator<Item = Record>) -> Vec<u8> {
    let mut message = Message::response(1, OpCode::Query);
    message.add_query(Query::query(asked, RecordType::A));
    message.add_answers(answers);
    message.to_vec().unwrap()
}

fn framed(host: &str, number: usize) -> Vec<u8> {
    let message = response(name(host), [at(host, number)]);
    [&(message.len() as u16).to_be_bytes(), &message[..]].concat()
}

/// One process's view of the pod `shop/cart`, whose policy lists `listed.example`.
struct Process {
    lookups: Lookups,
    ignored: RefCell<Vec<&'static str>>,
}

impl Process {
    fn new(folder: Option<&Path>, netns: NamespaceId) -> Process {
        let mut rule = EgressRule::default();
        rule.hosts = vec!["listed.example".to_owned()];
        let mut policy = EgressPolicy::default();
        policy.allow = vec![rule];
        let change =
            (Key::new(Kind::EGRESS_POLICY, "shop", "one"), Some(Arc::new(Resource::EgressPolicy(policy.into()))));
        let table = Arc::new(ArcSwap::from_pointee(Table::default().apply(SnapshotId::default(), &[change]).0));
        let store = LookupStore { folder: folder.map(Path::to_owned), table };
        let lookups = store.open(&Key::new(Kind::Workload, "shop", "cart"), &[POD], netns);
        Process { lookups, ignored: RefCell::default() }
    }

    fn packet(&self, tcp: Option<TcpHeader>, payload: &[u8]) {
        let ends = [SocketAddr::from(([10, 96, 0, 10], 53)), SocketAddr::new(POD, 40_000)];
        let packet = DnsPacket { ends, tcp, payload: payload.to_vec(), is_cut: false };
        self.lookups.record(&packet, &|reason| self.ignored.borrow_mut().push(reason));
    }

    fn datagram(&self, asked: &str, answers: impl IntoIterator<Item = Record>) {
        self.packet(None, &response(name(asked), answers));
        if self.lookups.is_full() {
            self.lookups.make_room(std::iter::empty());
        }
    }

    /// The SYN has the sequence number 0.
    fn segment(&self, sequence: usize, payload: &[u8]) {
        self.packet(Some(TcpHeader { syn: sequence == 0, ..TcpHeader::new(53, 40_000, sequence as u32, 0) }), payload);
    }

    fn hosts(&self, number: usize) -> Vec<String> {
        self.lookups.catch_up();
        self.lookups.hosts_of(address(number).into()).iter().map(ToString::to_string).collect()
    }
}

#[test]
fn addresses_at_the_end_of_a_chain_count_for_the_asked_name_alone() {
    let process = Process::new(None, 1);
    let answers = [at("edge.example", 1), alias("api.example", "edge.example"), at("unrelated.example", 2)];
    process.datagram("API.Example", answers);
    assert_eq!(process.hosts(1), ["api.example"]);
    assert_eq!(process.hosts(2), NOTHING);
    process.datagram("other.example", [at("other.example", 1)]);
    assert_eq!(process.hosts(1), ["other.example", "api.example"]);
}

#[test]
fn only_an_alias_of_the_clusters_own_counts_for_its_target() {
    let process = Process::new(None, 1);
    for (number, asked) in [(1, "db.shop.svc.cluster.local"), (2, "db.cluster.local.example")] {
        process.datagram(
            asked,
            [alias(asked, "db.example"), alias("db.example", "far.example"), at("far.example", number)],
        );
    }
    assert_eq!(process.hosts(1), ["db.example", "db.shop.svc.cluster.local"]);
    assert_eq!(process.hosts(2), ["db.cluster.local.example"]);
}

#[test]
fn a_label_with_a_dot_does_not_pass_for_two() {
    let process = Process::new(None, 1);
    let odd = Name::from_labels([&b"a.storage"[..], b"example"]).unwrap();
    process.packet(None, &response(odd.clone(), [Record::from_rdata(odd, 0, RData::A(A(address(1))))]));
    assert_eq!(process.hosts(1), NOTHING);
}

#[test]
fn malformed_and_oversized_responses_are_counted_and_allow_nothing() {
    let process = Process::new(None, 1);
    let whole = response(name("a.example"), [at("a.example", 1)]);
    process.packet(None, &whole[..whole.len() - 1]);
    process
        .datagram("a.example", [alias("a.example", "b.example"), alias("b.example", "a.example"), at("a.example", 1)]);
    process.datagram("a.example", (0..=MAX_ADDRESSES).map(|number| at("a.example", number)));
    process.datagram("missing.example", []);
    assert_eq!(*process.ignored.borrow(), ["malformed", "malformed", "oversized"]);
    assert_eq!(process.hosts(1), NOTHING);
}

#[test]
fn a_tcp_connection_is_read_only_from_its_start_and_in_any_order() {
    let process = Process::new(None, 1);
    process.segment(500, &framed("forged.example", 9));
    let stream = [framed("a.example", 1), framed("b.example", 2)].concat();
    process.segment(0, &[]);
    process.segment(11, &stream[10..]);
    assert_eq!(process.hosts(2), NOTHING);
    process.segment(1, &stream[..20]);
    assert_eq!([process.hosts(1), process.hosts(2)], [["a.example"], ["b.example"]]);
    assert_eq!(process.hosts(9), NOTHING);
}

#[test]
fn another_process_continues_with_the_records_and_an_open_connection() {
    let folder = tempfile::tempdir().unwrap();
    let [first, second] = [1, 1].map(|netns| Process::new(Some(folder.path()), netns));
    let message = framed("b.example", 2);
    first.datagram("a.example", [at("a.example", 1)]);
    assert_eq!(second.hosts(1), ["a.example"]);
    first.segment(0, &[]);
    first.segment(1, &message[..5]);
    second.segment(6, &message[5..]);
    assert_eq!([first.hosts(2), second.hosts(2)], [["b.example"]; 2]);

    let later_pod = Process::new(Some(folder.path()), 2);
    assert_eq!(later_pod.hosts(1), NOTHING);
    LookupStore { folder: Some(folder.path().to_owned()), ..LookupStore::default() }.remove_unless(|_| false);
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
}

#[test]
fn records_and_their_journal_are_bounded_and_listed_hosts_go_last() {
    let folder = tempfile::tempdir().unwrap();
    let process = Process::new(Some(folder.path()), 1);
    process.datagram("listed.example", [at("listed.example", 0)]);
    let last = 8 * MAX_RECORDS;
    (1..=last).for_each(|number| process.datagram("other.example", [at("other.example", number)]));
    assert!(std::fs::metadata(folder.path().join(POD.to_string())).unwrap().len() < 1 << 20);
    for process in [process, Process::new(Some(folder.path()), 1)] {
        assert_eq!([process.hosts(0), process.hosts(last)], [["listed.example"], ["other.example"]]);
        assert_eq!(process.hosts(last - MAX_RECORDS), NOTHING);
    }
}

#[test]
fn a_record_that_is_dialled_or_looked_up_again_outlasts_later_ones_also_after_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let process = Process::new(Some(folder.path()), 1);
    let look_up = |number| process.datagram("listed.example", [at("listed.example", number)]);
    for number in 0..MAX_RECORDS + 500 {
        look_up(number);
        if number % 500 == 0 {
            process.lookups.renew(address(0).into(), "listed.example");
            look_up(1);
        }
    }
    for process in [Process::new(Some(folder.path()), 1), process] {
        assert_eq!([process.hosts(0), process.hosts(1)], [["listed.example"]; 2]);
        assert_eq!(process.hosts(2), NOTHING);
    }
}

#[test]
fn records_in_use_outlast_an_eviction_that_comes_late_and_none_comes_too_late() {
    let folder = tempfile::tempdir().unwrap();
    let process = Process::new(Some(folder.path()), 1);
    let look_up = |number| process.packet(None, &response(name("listed.example"), [at("listed.example", number)]));
    (0..HARD_LIMIT).for_each(look_up);
    process.lookups.make_room([address(0).into()].into_iter());
    for process in [&process, &Process::new(Some(folder.path()), 1)] {
        assert_eq!([process.hosts(0), process.hosts(HARD_LIMIT - 1)], [["listed.example"]; 2]);
        assert_eq!(process.hosts(HARD_LIMIT - MAX_RECORDS), NOTHING);
    }
    (HARD_LIMIT..=2 * HARD_LIMIT).for_each(look_up);
    assert_eq!(process.hosts(HARD_LIMIT), NOTHING);
}

#[test]
fn a_journal_of_this_version_stays_readable() {
    let folder = tempfile::tempdir().unwrap();
    let journal = r#"{"pod":"shop/cart 1"}
{"answer":{"hosts":["a.example"],"addresses":["198.18.0.1"]}}
{"of a later version":1}
{"streams":[]}
{"segment":{"ends":["10.96.0.10:53","10.0.0.1:40000"],"sequence":0,"flag":"Syn","payload":[]}}
{"answer":{"hosts":["torn"#;
    std::fs::write(folder.path().join(POD.to_string()), journal).unwrap();
    let process = Process::new(Some(folder.path()), 1);
    process.segment(1, &framed("b.example", 2));
    for process in [process, Process::new(Some(folder.path()), 1)] {
        assert_eq!([process.hosts(1), process.hosts(2)], [["a.example"], ["b.example"]]);
    }
}
