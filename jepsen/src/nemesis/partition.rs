//! Which links a fault is on.

use crate::network::{Host, Link};

/// Returns all links between the nodes `inside` and the rest, both ways. The clients are among the
/// rest if `with_clients`.
pub(super) fn around(count: usize, inside: &[usize], with_clients: bool) -> Vec<Link> {
    let mut links = Vec::new();
    // When all nodes are inside, each is on its own.
    let are_all_inside = inside.len() == count;
    for &node in inside {
        let others = (0..count).filter(|other| {
            if are_all_inside {
                *other > node
            } else {
                !inside.contains(other)
            }
        });
        links.extend(others.flat_map(|other| Link::both(Host::Node(node), Host::Node(other))));
        if with_clients {
            links.extend(Link::both(Host::Node(node), Host::Clients));
        }
    }
    links
}

/// Returns the links between the clients and `targets`, both ways.
pub(super) fn to_clients(targets: &[usize]) -> Vec<Link> {
    let links = targets.iter();
    links
        .flat_map(|node| Link::both(Host::Node(*node), Host::Clients))
        .collect()
}

/// Returns the links from all other nodes to `targets` if they are to be `inbound`, else those from
/// `targets`.
pub(super) fn one_way(count: usize, targets: &[usize], inbound: bool) -> Vec<Link> {
    only_one_way(around(count, targets, false), targets, inbound)
}

/// Keeps the links to `targets` if they are to be `inbound`, else those from `targets`.
pub(super) fn only_one_way(mut links: Vec<Link>, targets: &[usize], inbound: bool) -> Vec<Link> {
    links.retain(|link| matches!(link.to, Host::Node(node) if targets.contains(&node)) == inbound);
    links
}

/// Returns the links between two groups that have one node in common: the first of `targets` that
/// does not lead, or another follower. With the leader in the middle nothing would be cut, for
/// followers send nothing to each other.
pub(super) fn bridge(count: usize, targets: &[usize], leader: Option<usize>) -> Vec<Link> {
    let mut nodes = targets.iter().copied().chain(0..count);
    let middle = nodes.find(|node| Some(*node) != leader).unwrap_or(0);
    let others: Vec<usize> = (0..count).filter(|node| *node != middle).collect();
    let (left, right) = others.split_at(others.len() / 2);
    left.iter()
        .flat_map(|a| right.iter().map(move |b| (*a, *b)))
        .flat_map(|(a, b)| Link::both(Host::Node(a), Host::Node(b)))
        .collect()
}

/// Returns the links that are missing where each node has only those to its neighbours in a ring.
/// Of three nodes all are neighbours: there, each link is cut in one direction.
pub(super) fn ring(count: usize) -> Vec<Link> {
    let mut links = Vec::new();
    for a in 0..count {
        for b in (0..count).filter(|b| *b != a) {
            let next = b == (a + 1) % count;
            let neighbours = next || a == (b + 1) % count;
            if (count == 3 && next) || (count > 3 && !neighbours) {
                links.push(Link {
                    from: Host::Node(a),
                    to: Host::Node(b),
                });
            }
        }
    }
    links
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(links: &[Link]) -> Vec<String> {
        let name = |end| match end {
            Host::Node(node) => node.to_string(),
            Host::Twin => "t".into(),
            Host::Clients | Host::Visitors => "c".into(),
        };
        links
            .iter()
            .map(|link| format!("{}{}", name(link.from), name(link.to)))
            .collect()
    }

    #[test]
    fn a_node_that_is_alone_has_no_link_in_either_direction() {
        assert_eq!(names(&around(3, &[1], false)), ["10", "01", "12", "21"]);
        assert_eq!(names(&around(2, &[1], true)), ["10", "01", "1c", "c1"]);
    }

    #[test]
    fn when_all_are_inside_each_link_is_hit_once() {
        let links = names(&around(3, &[2, 0, 1], false));
        assert_eq!(links, ["01", "10", "02", "20", "12", "21"]);
    }

    #[test]
    fn one_way_is_one_way() {
        assert_eq!(names(&one_way(3, &[0], true)), ["10", "20"]);
        assert_eq!(names(&one_way(3, &[0], false)), ["01", "02"]);
        let links = to_clients(&[0, 2]);
        assert_eq!(names(&links), ["0c", "c0", "2c", "c2"]);
        assert_eq!(names(&only_one_way(links, &[0, 2], true)), ["c0", "c2"]);
    }

    #[test]
    fn a_bridge_is_in_both_groups() {
        assert_eq!(names(&bridge(3, &[1], None)), ["02", "20"]);
        assert_eq!(bridge(5, &[0], Some(4)).len(), 8);
    }

    #[test]
    fn a_bridge_cuts_the_leader_off_from_a_follower() {
        assert_eq!(names(&bridge(3, &[1], Some(1))), ["12", "21"]);
        assert_eq!(names(&bridge(3, &[0, 1], Some(0))), ["02", "20"]);
    }

    #[test]
    fn in_a_ring_every_node_reaches_a_majority() {
        let links = ring(5);
        for node in 0..5 {
            let missing = links.iter().filter(|link| link.to == Host::Node(node));
            assert_eq!(missing.count(), 2);
        }
        assert_eq!(names(&ring(3)), ["01", "12", "20"]);
    }
}
