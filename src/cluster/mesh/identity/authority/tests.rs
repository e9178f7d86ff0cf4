use super::*;
use crate::TimeFloor;
use crate::identity::{CertificateRequest, is_trusted, read_facts, read_subject};
use std::os::unix::fs::PermissionsExt;
use x509_parser::extensions::{GeneralName, ParsedExtension};

#[test]
fn credentials_are_kept_private_and_name_their_holder() {
    let directory = tempfile::tempdir().unwrap();
    let pki = directory.path().join("pki");
    let authority = Authority::open(&pki).unwrap();
    let admin = CertificateSubject {
        common_name: "kubernetes-admin".into(),
        organisations: vec!["system:masters".into()],
    };
    let member = PeerId(5);
    let credential = authority.client("admin", &admin, member).unwrap();
    let names = ServerNames {
        dns: vec!["localhost".into()],
        addresses: vec!["127.0.0.1".parse().unwrap()],
    };
    let server = authority.server(&names).unwrap();
    authority
        .server_config(&server, &TimeFloor::new(0))
        .unwrap();
    let again = Authority::open(&pki).unwrap();
    assert_eq!(again.certificate_pem(), authority.certificate_pem());
    assert_eq!(
        again.client("admin", &admin, member).unwrap().key_pem,
        credential.key_pem
    );
    assert_eq!(again.server(&names).unwrap().key_pem, server.key_pem);
    let moved = ServerNames {
        addresses: vec!["192.0.2.1".parse().unwrap()],
        ..names
    };
    assert_ne!(
        again.server(&moved).unwrap().certificate_pem,
        server.certificate_pem
    );
    let der = certificates(&credential.certificate_pem).unwrap();
    // The credential belongs to its member; another member gets a different one.
    assert!(members(&der[0]).contains(&member));
    let other = again.client("admin", &admin, PeerId(6)).unwrap();
    assert_ne!(other.key_pem, credential.key_pem);
    assert_eq!(read_subject(&der[0]), Some(admin));
    for file in fs::read_dir(&pki).unwrap() {
        let mode = file.unwrap().metadata().unwrap().permissions().mode();
        assert_eq!(mode & 0o077, 0);
    }
    fs::write(pki.join("ca.crt"), "nonsense").unwrap();
    assert!(matches!(
        Authority::open(&pki),
        Err(IdentityError::Broken { .. })
    ));
}

#[test]
fn from_a_request_only_its_key_is_taken() {
    let directory = tempfile::tempdir().unwrap();
    let authority = Authority::open(directory.path()).unwrap();
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let mut params = CertificateParams::new(vec!["kubernetes".to_owned()]).unwrap();
    params.distinguished_name = distinguished_name(&CertificateSubject {
        common_name: "kubernetes-admin".into(),
        organisations: vec!["system:masters".into()],
    })
    .unwrap();
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    let request = params.serialize_request(&key).unwrap();
    let subject = |server| NodeSubject {
        name: "board".into(),
        server,
    };
    for (server, organisations) in [(false, vec![NODES]), (true, vec![NODES, SERVERS])] {
        let signed = authority
            .sign_request(request.der(), &subject(server), 0)
            .unwrap();
        let der = certificates(&signed).unwrap();
        let found = read_subject(&der[0]).unwrap();
        assert_eq!(found.common_name, "system:node:board");
        assert_eq!(found.organisations, organisations);
        let facts = read_facts(&der[0]).unwrap();
        assert_eq!(facts.peer.server, server);
        assert_eq!(facts.not_after, NODE_VALIDITY_SECONDS);
        let (_, parsed) = x509_parser::parse_x509_certificate(&der[0]).unwrap();
        let usage = parsed.key_usage().unwrap().unwrap();
        assert!(!usage.value.key_cert_sign() && !parsed.is_ca());
        // Clients that connect to a server by name or address must not accept it as one.
        let names = parsed.subject_alternative_name().unwrap().unwrap();
        let own = facts.peer.id.dns_name();
        assert_eq!(names.value.general_names, [GeneralName::DNSName(&own)]);
    }
    assert!(
        authority
            .sign_request(b"nonsense", &subject(true), 0)
            .is_err()
    );
    let mut forged = request.der().to_vec();
    let last = forged.len() - 1;
    forged[last] ^= 1;
    assert!(authority.sign_request(&forged, &subject(true), 0).is_err());
    // Dates beyond the short format, and the largest time.
    let signed = authority
        .sign_request(request.der(), &subject(true), u64::MAX / 2)
        .unwrap();
    assert!(!certificates(&signed).unwrap().is_empty());
}

#[derive(Default)]
struct KeyIds {
    subject: Option<Vec<u8>>,
    authority: Option<Vec<u8>>,
}

fn key_ids(certificate: &[u8]) -> KeyIds {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).unwrap();
    let mut ids = KeyIds::default();
    for extension in parsed.iter_extensions() {
        match extension.parsed_extension() {
            ParsedExtension::SubjectKeyIdentifier(id) => ids.subject = Some(id.0.to_vec()),
            ParsedExtension::AuthorityKeyIdentifier(id) => {
                ids.authority = id.key_identifier.as_ref().map(|id| id.0.to_vec());
            }
            _ => {}
        }
    }
    ids
}

fn localhost() -> ServerNames {
    ServerNames {
        dns: vec!["localhost".into()],
        addresses: Vec::new(),
    }
}

/// Issues each kind of certificate, and follows its chain's key identifiers up to `root`.
fn assert_key_ids_lead_to(root: &str, authority: &Authority) {
    const NOW: u64 = 1_800_000_000;

    let mut params = CertificateParams::new(["web.example".to_owned()]).unwrap();
    params.distinguished_name = rcgen::DistinguishedName::new();
    let request = params
        .serialize_request(&KeyPair::generate().unwrap())
        .unwrap();
    let approve = |is_server| {
        let usage = ApprovedUsage {
            is_server,
            key_encipherment: false,
            seconds: None,
        };
        let request = CertificateRequest::from_der(request.der()).unwrap();
        authority.sign_approved(&request, usage, NOW)
    };
    let node = NodeSubject {
        name: "board".into(),
        server: false,
    };
    let pem = |credential: Credential| credential.certificate_pem;

    for (kind, issued) in [
        ("API", authority.server(&localhost()).map(pem)),
        ("client", authority.front_proxy(PeerId(1)).map(pem)),
        ("node", authority.sign_request(request.der(), &node, NOW)),
        ("witness", authority.sign_witness(request.der(), "one", NOW)),
        ("approved client", approve(false)),
        ("approved server", approve(true)),
    ] {
        let chain = certificates(&(issued.unwrap() + root)).unwrap();
        for (certificate, issuer) in chain.iter().zip(&chain[1..]) {
            let ids = key_ids(certificate);
            assert!(ids.subject.is_some() && ids.authority.is_some(), "{kind}");
            assert_eq!(ids.authority, key_ids(issuer).subject, "{kind}");
        }
    }
}

#[test]
fn every_certificate_identifies_the_key_of_its_issuer() {
    // Other programs derive a root's identifier in other ways.
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::default();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    params.key_identifier_method = rcgen::KeyIdMethod::PreSpecified(vec![7; 20]);
    let foreign = Credential {
        certificate_pem: params.self_signed(&key).unwrap().pem(),
        key_pem: key.serialize_pem(),
    };

    for root in [Authority::generate().unwrap(), foreign] {
        let directory = tempfile::tempdir().unwrap();
        Authority::create(directory.path(), &root).unwrap();
        let authority = Authority::open(directory.path()).unwrap();
        assert_key_ids_lead_to(&root.certificate_pem, &authority);

        authority.install(&authority.successor().unwrap()).unwrap();
        assert_key_ids_lead_to(&root.certificate_pem, &authority);

        authority
            .install(&authority.without_previous().unwrap())
            .unwrap();
        assert_key_ids_lead_to(&authority.certificate_pem(), &authority);
    }
}

#[test]
fn credentials_of_earlier_releases_are_replaced_once_and_stay_trusted() {
    let directory = tempfile::tempdir().unwrap();
    let authority = Authority::open(directory.path()).unwrap();
    let member = PeerId(1);
    let current = || {
        [
            authority.server(&localhost()),
            authority.front_proxy(member),
        ]
        .map(|credential| credential.unwrap().certificate_pem)
    };
    // Stores the server's names, so that they are no reason for a renewal.
    current();

    let key = KeyPair::generate().unwrap();
    let params = CertificateParams::new([member.dns_name()]).unwrap();
    let certificate = params.signed_by(&key, &authority.signing().issuer).unwrap();
    let old = Credential {
        certificate_pem: certificate.pem(),
        key_pem: key.serialize_pem(),
    };
    assert!(!has_authority_key_id(&old.certificate_pem));
    for name in [SERVER, FRONT_PROXY_FILE] {
        write(directory.path(), name, &old).unwrap();
    }

    let renewed = current();
    assert!(renewed.iter().all(|pem| has_authority_key_id(pem)));
    assert_eq!(current(), renewed);
    assert!(is_trusted(&[certificate.into()], &authority.trusted_pem()));
}
