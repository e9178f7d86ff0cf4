//! Explains kinds that k3s or a well-known operator has, and this cluster lacks.

/// An addition to the error about an unknown kind; empty for other groups.
pub fn hint(api_version: &str) -> &'static str {
    let group = api_version.split_once('/').map_or("", |(group, _)| group);
    match group {
        "traefik.io" | "traefik.containo.us" => {
            "; unlike k3s, Coracle does not bring Traefik: install its chart, or write an Ingress"
        }
        "gateway.networking.k8s.io" => {
            "; apply Gateway API's definitions (its standard-install.yaml) first, and servers with --ingress serve its routes"
        }
        "metallb.io" => {
            "; instead of MetalLB, you can give the pool to `coracle up --load-balancer-addresses`"
        }
        "longhorn.io" => "; instead of Longhorn, claims can name the class coracle-replicated",
        "upgrade.cattle.io" => "; Coracle is upgraded with `coracle upgrade`",
        _ => "",
    }
}
