//! Benchmarks of single parts. `benches/run parts` and `benches/run instructions` start this.
//!
//! `parts --bench` measures time with criterion. `parts repeat NAME ROUNDS` only does the work of a
//! pure part, so that its instructions can be counted from outside.

mod log;
mod pure;

use criterion::{Criterion, Throughput};

fn main() {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    match &arguments[..] {
        [command, name, rounds] if command == "repeat" => {
            let part = pure::parts().into_iter().find(|(known, _)| known == name);
            let (_, mut round) = part.expect("a part of that name");
            (0..rounds.parse().expect("a number")).for_each(|_: u32| round());
        }
        _ => measure(),
    }
}

fn measure() {
    let mut criterion = Criterion::default().configure_from_args();
    let mut group = criterion.benchmark_group("pure");
    group.throughput(Throughput::Elements(pure::OPERATIONS));
    for (name, mut round) in pure::parts() {
        group.bench_function(name, |bencher| bencher.iter(&mut round));
    }
    group.finish();
    log::measure(&mut criterion).expect("the temporary directory is writable");
    criterion.final_summary();
}
