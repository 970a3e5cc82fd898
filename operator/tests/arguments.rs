//! Tests of invalid arguments of `weir-operator`. No run finds an API server.

use weir_harness::options::Program;

const PATH: &str = env!("CARGO_BIN_EXE_weir-operator");
/// Numbers that are also valid names.
const NAMES: &[&str] = &["1.5", "18446744073709551616"];

#[test]
fn each_invalid_value_of_an_option_is_refused_with_a_valid_example() {
    let folder = std::path::Path::new(env!("CARGO_TARGET_TMPDIR"));
    let operator = Program { path: PATH, folder, variables: &[("KUBECONFIG", "nowhere")] };
    let ends = "no configuration for a Kubernetes API server found";
    let taken = [
        "--image",
        "--namespace",
        "--watch-namespaces",
        "--name",
        "--service-account",
        "--domain",
        "--retire",
        "--retire-job",
        "--deleted-cluster",
        "--protected-cluster",
    ]
    .map(|o| (o, NAMES));
    operator.refuses_wrong_values(&taken, &[ends]);
    operator.ends_with(&[
        (&[], 1, ends),
        (&["--openshift", "auto", "--openshift", "true"], 2, "cannot be used multiple times"),
        (&["--image-pull-policy", "always"], 2, "possible values: Always, IfNotPresent, Never"),
        (&["--metrics-listen", "localhost:9464"], 2, "use an IP address and a port"),
        (&["--log-format", "json"], 1, r#""level":"ERROR","message":"Error: no configuration"#),
        (&["now"], 2, "unexpected argument"),
    ]);
    let misspelt = [("KUBECONFIG", "nowhere"), ("WEIR_LOG", "inof")];
    let operator = Program { variables: &misspelt, ..operator };
    operator.ends_with(&[(&[], 1, "WEIR_LOG is ignored: 'inof' is not a log level")]);
}
