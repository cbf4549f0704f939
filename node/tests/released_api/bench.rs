//! The released API of `meshgate_bench`.

#[rustfmt::skip]
fn items() {
    paths!(meshgate_bench: certificate child folder process random);
    paths!(meshgate_bench::certificate: HOST Certificate);
    paths!(meshgate_bench::child: Running);
    paths!(meshgate_bench::folder: Folder Staged);
    paths!(meshgate_bench::process: cpu_ms run_ns resident_mib_of_all pin resident_mib machine);
    paths!(meshgate_bench::random: Random);
}

#[rustfmt::skip]
fn members() {
    fields!(meshgate_bench::certificate::Certificate: chain key);
    methods!(meshgate_bench::certificate::Certificate: new);
    methods!(meshgate_bench::child::Running: start pid say output ended is_alive terminate);
    methods!(meshgate_bench::folder::Folder: create path put stage);
    methods!(meshgate_bench::folder::Staged: rename);
    methods!(meshgate_bench::random::Random: new seed between);
}
