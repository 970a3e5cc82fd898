//! Rules for the hosts and addresses to which a broker pushes. Without them, the author of a
//! subscription could send requests to everything that the broker reaches.

use http::Uri;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use weir_engine::metrics::PushRefusal;
use weir_settings::Push;

const URL: PushRefusal = PushRefusal {
    reason: "url",
    message: "the endpoint has no host, or contains a user; use push.headersSecretRef",
};
const HOST: PushRefusal = PushRefusal {
    reason: "host",
    message: "the endpoint's host is not allowed; use SERVICE.NAMESPACE.svc with the namespace of \
              the subscription, or add the host to push.allowed of the cluster",
};
const ADDRESS: PushRefusal = PushRefusal {
    reason: "address",
    message: "the endpoint has a loopback, link-local, multicast, reserved or cloud metadata \
              address; use another endpoint",
};
const CLUSTER: PushRefusal = PushRefusal {
    reason: "cluster",
    message: "the endpoint has the address of a broker or of the Kubernetes API; use another one",
};
/// The endpoints are those of the source, which calls them too.
pub(crate) const REHEARSAL: PushRefusal = PushRefusal {
    reason: "rehearsal",
    message: "the cluster is a rehearsal, whose source still runs; remove its section standby to \
              call the endpoints",
};

/// Metadata services outside of the link-local ranges: Alibaba, Azure, Oracle (twice) and Google.
const METADATA: [IpAddr; 5] = [
    IpAddr::V4(Ipv4Addr::new(100, 100, 100, 200)),
    IpAddr::V4(Ipv4Addr::new(168, 63, 129, 16)),
    IpAddr::V4(Ipv4Addr::new(192, 0, 0, 192)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xc1, 0, 0, 0, 0, 0xa9fe, 0xa9fe)),
    IpAddr::V6(Ipv6Addr::new(0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254)),
];

/// Checks the endpoint of a subscription in a namespace. Returns the host to resolve, and the port.
pub(super) fn check_host(
    rules: &Push,
    namespace: &str,
    endpoint: &str,
) -> Result<(String, u16), PushRefusal> {
    let uri: Uri = endpoint.parse().map_err(|_| URL)?;
    let authority = uri.authority().ok_or(URL)?;
    let port = uri.port_u16().unwrap_or(if uri.scheme_str() == Some("https") { 443 } else { 80 });
    let host = authority.host().trim_matches(['[', ']']).to_ascii_lowercase();
    if rules.unrestricted {
        return Ok((host, port));
    }
    if authority.as_str().contains('@') {
        return Err(URL);
    }
    let name = host.trim_end_matches('.');
    let domain = rules.cluster_domain.trim_matches('.');
    let short = name.strip_suffix(domain).and_then(|name| name.strip_suffix('.')).unwrap_or(name);
    let is_listed = |name: &str| rules.allowed.iter().any(|pattern| matches(pattern, name));
    if !short.ends_with(".svc") {
        return if is_listed(name) { Ok((host, port)) } else { Err(HOST) };
    }
    let full = format!("{short}.{domain}");
    if !(matches(&format!("*.{namespace}.svc"), short) || is_listed(short) || is_listed(&full)) {
        return Err(HOST);
    }
    // an absolute name, because a search domain could turn it into that of another Service
    Ok((if domain.is_empty() { host } else { full + "." }, port))
}

/// Returns true if a host matches `*`, `*.SUFFIX` or a host.
fn matches(pattern: &str, host: &str) -> bool {
    let pattern = pattern.trim_end_matches('.').trim_matches(['[', ']']).to_ascii_lowercase();
    match pattern.strip_prefix('*') {
        Some(suffix) => suffix.is_empty() || (suffix.starts_with('.') && host.ends_with(suffix)),
        None => pattern == host,
    }
}

/// Checks an address, and the IPv4 address that it may contain. `is_of_cluster` recognizes the
/// brokers and the API server.
pub(super) fn check_address(
    address: IpAddr,
    is_of_cluster: impl Fn(IpAddr) -> bool,
) -> Result<(), PushRefusal> {
    let forms = [Some(address), embedded(address).map(IpAddr::V4)];
    if forms.into_iter().flatten().any(is_forbidden) {
        return Err(ADDRESS);
    }
    if forms.into_iter().flatten().any(is_of_cluster) { Err(CLUSTER) } else { Ok(()) }
}

/// Returns the IPv4 address to which a host or a gateway translates an IPv6 address.
fn embedded(address: IpAddr) -> Option<Ipv4Addr> {
    let IpAddr::V6(address) = address else { return None };
    match address.segments() {
        [0, 0, 0, 0, 0, 0 | 0xffff, high, low] // compatible and mapped; includes `::` and `::1`
        | [0, 0, 0, 0, 0xffff, 0, high, low] // translated
        | [0x64, 0xff9b, 0, 0, 0, 0, high, low] // NAT64
        | [0x2002, high, low, ..] // 6to4
        | [.., 0 | 0x200, 0x5efe, high, low] // ISATAP
        => Some(Ipv4Addr::from((u32::from(high) << 16) | u32::from(low))),
        _ => None,
    }
}

fn is_forbidden(address: IpAddr) -> bool {
    let is_in_range = match address {
        IpAddr::V4(v4) => v4.is_link_local() || v4.is_broadcast() || v4.octets()[0] == 0,
        // Teredo and local NAT64 contain IPv4 addresses in several ways; fd00:ec2::/32 is of AWS
        IpAddr::V6(v6) => {
            v6.is_unicast_link_local()
                || matches!(v6.segments(), [0x2001, 0, ..] | [0x64, 0xff9b, 1, ..])
                || matches!(v6.segments(), [0xfd00, 0xec2, ..])
        }
    };
    is_in_range || address.is_loopback() || address.is_multicast() || METADATA.contains(&address)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_services_of_the_own_namespace_and_listed_hosts_are_allowed() {
        let allowed = ["*.Example.org", "*.ops.svc", "10.1.2.3"].map(String::from).into();
        let rules = Push { allowed, cluster_domain: "cluster.local".into(), unrestricted: false };
        let own = "mail.shop.svc.cluster.local.";
        for (endpoint, host, port) in [
            ("http://mail.shop.svc/x", own, 80),
            ("https://MAIL.shop.svc.cluster.local./", own, 443),
            ("http://a.ops.svc.cluster.local:81", "a.ops.svc.cluster.local.", 81),
            ("http://a.b.example.org", "a.b.example.org", 80),
            ("http://10.1.2.3", "10.1.2.3", 80),
        ] {
            assert_eq!(check_host(&rules, "shop", endpoint), Ok((host.to_owned(), port)));
        }
        let refused = "mail.bank.svc mail.workshop.svc mail.shop.svc.evil.org a.shop.svc.bank.svc \
            kubernetes.default.svc mail mail.shop badexample.org evil.org/.shop.svc \
            evil.org#.shop.svc 10.1.2.4 [::1] 2130706433";
        for host in refused.split_whitespace() {
            assert_eq!(check_host(&rules, "shop", &format!("http://{host}")), Err(HOST), "{host}");
        }
        assert_eq!(check_host(&rules, "shop", "http://a:b@mail.shop.svc"), Err(URL));
    }

    #[test]
    fn a_forbidden_address_is_refused_in_all_its_forms() {
        let api = IpAddr::from([10, 96, 0, 1]);
        let check = |text: &str| check_address(text.parse().unwrap(), |address| address == api);
        let forbidden = "127.0.0.1 127.9.9.9 0.0.0.0 169.254.169.254 224.0.0.1 255.255.255.255 \
            100.100.100.200 168.63.129.16";
        let others = [("10.96.0.1", Err(CLUSTER)), ("10.96.0.2", Ok(()))];
        for (v4, outcome) in forbidden.split_whitespace().map(|a| (a, Err(ADDRESS))).chain(others) {
            for prefix in ["", "::", "::ffff:", "::ffff:0:", "64:ff9b::", "2001:db8::5efe:"] {
                assert_eq!(check(&format!("{prefix}{v4}")), outcome, "{prefix}{v4}");
            }
        }
        let v6 = ":: ::1 fe80::1 ff02::1 fd00:ec2::254 2002:7f00:1:: 2001::80ff:fffe 64:ff9b:1::1";
        v6.split(' ').for_each(|address| assert_eq!(check(address), Err(ADDRESS), "{address}"));
        assert_eq!(check("fd00:10:96::7"), Ok(()));
    }
}
