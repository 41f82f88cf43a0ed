//! `parts NAME ROUNDS` does the work of one part, while `benches/run instructions` counts its
//! instructions from outside.

mod pure;

fn main() {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    let [name, rounds] = &arguments[..] else {
        panic!("usage: parts NAME ROUNDS");
    };
    let part = pure::parts().into_iter().find(|(known, _)| known == name);
    let (_, mut round) = part.expect("a part of that name");
    (0..rounds.parse().expect("a number")).for_each(|_: u32| round());
}
