package weir

import (
	"encoding/pem"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// The tests with brokers are in tests/clients/packages. They cannot mount the volume of a pod.
func TestCodePrecedesVariablesAndVariablesPrecedeTheVolumeOfThePod(t *testing.T) {
	server := httptest.NewTLSServer(nil)
	server.Close()
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	folder := func() string {
		folder := t.TempDir()
		for name, content := range map[string][]byte{"ca.crt": ca, "token": []byte("a token")} {
			if err := os.WriteFile(filepath.Join(folder, name), content, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		return folder
	}
	volume, variables, code := folder(), folder(), folder()
	expect := func(config Config, folder string) {
		t.Helper()
		found, err := config.resolve(volume)
		if err != nil {
			t.Fatal(err)
		}
		if found.ca.paths[0] != folder+"/ca.crt" || found.token.paths[0] != folder+"/token" || !found.endpoints[0].usesTLS {
			t.Errorf("found %s and %s for %v; expected those in %s, with TLS", found.ca.paths[0], found.token.paths[0], found.endpoints, folder)
		}
	}
	for _, variable := range []string{"WEIR_SERVER", "WEIR_CA_FILE", "WEIR_TOKEN_FILE", "WEIR_USER", "WEIR_CERT_FILE"} {
		t.Setenv(variable, "")
	}
	expect(Config{}, volume)
	for _, lone := range []string{"WEIR_PASSWORD_FILE", "WEIR_KEY_FILE"} {
		t.Setenv(lone, variables+"/token")
		expect(Config{}, volume)
	}
	t.Setenv("WEIR_CA_FILE", variables+"/ca.crt")
	t.Setenv("WEIR_TOKEN_FILE", variables+"/token")
	expect(Config{}, variables)
	expect(Config{CAFile: code + "/ca.crt", TokenFile: code + "/token"}, code)
}

// Programs of version 0.2.0 may depend on these.
var (
	_                               = Config{"", "", "", "", false, nil} == Config{}
	_                               = Error{0, "", ""} == Error{}
	_ func(Config) (*Client, error) = NewClient
)

func TestOptionsReplaceTheIdentityAndTheNameOfTheVariables(t *testing.T) {
	folder := t.TempDir()
	password := filepath.Join(folder, "password")
	Equal(t, os.WriteFile(password, []byte("secret\n"), 0o600), nil)
	t.Setenv("WEIR_TOKEN_FILE", password)
	t.Setenv("WEIR_CLIENT_NAME", "pod")
	config := Config{Servers: "localhost:1"}

	found, err := config.resolve(folder, User("shop/erp", password), ClientName("till"))
	Equal(t, err, nil)
	Equal(t, found.token, nil)
	Equal(t, []string{found.user, found.password.read(), found.name}, []string{"shop/erp", "secret", "till"})

	_, err = config.resolve(folder, ClientCertificate("absent.crt", "absent.key"))
	Equal(t, strings.Contains(err.Error(), "absent.crt with absent.key"), true)
}
