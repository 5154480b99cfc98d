//! Tests with kubeconfigs as users write and save them.

use super::*;

const PLAIN: &str = "\
# Mine.
apiVersion: v1
current-context: 2024
contexts:
- name: 2024
  context: {cluster: one, user: me, namespace: shop}
clusters:
- name: one
  cluster:
    server: https://one.example:6443/k8s/c-1
    certificate-authority: certs/ca.crt
users:
- name: me
  user:
    token: hunter2
";

fn found(dir: &Path, files: &[&[u8]], context: Option<&str>) -> Result<ClusterConfig, String> {
    let mut kubeconfigs = vec![dir.join("missing")];
    for (at, content) in files.iter().enumerate() {
        kubeconfigs.push(dir.join(at.to_string()));
        fs::write(dir.join(at.to_string()), content).unwrap();
    }
    let target = Target { context: context.map(String::from), ..Target::default() };
    find(&target, &Environment { kubeconfigs, ..Environment::default() })
}

#[test]
fn encoding_and_style_do_not_matter() {
    let dir = tempfile::tempdir().unwrap();
    let clean = found(dir.path(), &[PLAIN.as_bytes()], None).unwrap();
    assert_eq!(clean.namespace, "shop");
    assert_eq!(clean.ca_certs, Some(Source::File(dir.path().join("certs/ca.crt"))));
    let windows = PLAIN.replace('\n', "\r\n");
    let wide = |bytes: fn(u16) -> [u8; 2]| {
        format!("\u{feff}{windows}").encode_utf16().flat_map(bytes).collect::<Vec<_>>()
    };
    let json = serde_json::to_vec_pretty(&yaml::parse(PLAIN).unwrap()).unwrap();
    for saved in [
        format!("\u{feff}{PLAIN}").into_bytes(),
        windows.clone().into_bytes(),
        format!("---\n{}", PLAIN.replace('\n', "  \n\n")).into_bytes(),
        PLAIN.trim_end().as_bytes().to_vec(),
        [b"# Z\xfcrich\n", PLAIN.as_bytes()].concat(),
        wide(u16::to_le_bytes),
        wide(u16::to_be_bytes),
        json,
        PLAIN.replace("namespace: shop", "namespace: default, namespace: shop").into_bytes(),
        PLAIN.replace("namespace: shop", "<<: [{namespace: shop}, {namespace: x}]").into_bytes(),
        PLAIN.replace("token: ", "token:\t").into_bytes(),
        PLAIN.repeat(2).into_bytes(),
        PLAIN.replace("https://", "").into_bytes(),
        format!("{PLAIN}    username: admin\n    client-key: lone\n    tokenFile: missing\n")
            .into_bytes(),
        format!("x: &me {{token: hunter2}}\n{}", PLAIN.replace("token: hunter2", "<<: *me"))
            .into_bytes(),
    ] {
        assert_eq!(found(dir.path(), &[&saved], None).as_ref(), Ok(&clean), "{saved:?}");
    }
}

#[test]
fn first_file_with_a_name_wins() {
    let dir = tempfile::tempdir().unwrap();
    let first = b"users: [{name: me, user: {tokenFile: token}}]\nclusters: null\n\
                  contexts: [{name: bare, context: {cluster: one}}]";
    let files = [b"".as_slice(), first, PLAIN.as_bytes()];
    let merged = found(dir.path(), &files, None).unwrap();
    assert_eq!(merged.token, Some(Source::File(dir.path().join("token"))));
    let bare = found(dir.path(), &files, Some("bare")).unwrap();
    assert_eq!((bare.namespace.as_str(), bare.token), ("default", None));
}

#[test]
fn no_token_goes_over_plain_http() {
    let dir = tempfile::tempdir().unwrap();
    let plain = PLAIN.replace("https:", "http:");
    assert_eq!(found(dir.path(), &[plain.as_bytes()], None).unwrap().token, None);
    let proxy = PLAIN.replace("https://one.example", "localhost").replace("certificate-auth", "x");
    let access = found(dir.path(), &[proxy.as_bytes()], None).unwrap();
    assert_eq!((access.server.scheme_str(), access.token), (Some("http"), None));
}

#[test]
fn errors_do_not_leak_secrets() {
    let dir = tempfile::tempdir().unwrap();
    for (good, bad, expected) in [
        ("token: hunter2", "token: \"hunter2", "is not YAML in line"),
        ("token: hunter2", "auth-provider: {config: {id-token: hunter2}}", "exec plugin"),
        ("token: hunter2", "client-key-data: hunter2", "needs both"),
        ("token: hunter2", "exec: {args: [hunter2]}", "needs a command"),
        ("https://", "https://me:hunter2@", "is not https://HOST:PORT"),
        ("current-context: 2024", "", "?context=NAME"),
        ("current-context: 2024", "current-context: x", "no context \"x\", only [\"2024\"]"),
        (PLAIN, "hunter2", "is it the right file?"),
    ] {
        let why = found(dir.path(), &[PLAIN.replace(good, bad).as_bytes()], None).unwrap_err();
        assert!(why.contains(expected) && !why.contains("hunter2"), "{bad}: {why}");
    }
    assert!(found(dir.path(), &[], None).unwrap_err().contains("there is no kubeconfig"));
}

#[test]
fn a_pod_needs_its_service_account() {
    let dir = tempfile::tempdir().unwrap();
    let server = Some((String::from("fd00::1"), String::from("443")));
    let pod = Environment { server, account: dir.path().into(), ..Environment::default() };
    assert!(find(&Target::default(), &pod).unwrap_err().contains("automountServiceAccountToken"));
    fs::write(dir.path().join("namespace"), "shop\n").unwrap();
    let access = find(&Target::default(), &pod).unwrap();
    assert_eq!(
        (access.server.to_string(), &*access.namespace),
        ("https://[fd00::1]:443/".into(), "shop")
    );
}
