package weir

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

const (
	podVolume = "/var/run/secrets/weir.dev"
	// nameBytesMax leaves room for the suffix of a consumer's name.
	nameBytesMax = 200
)

// Config says where a client finds its brokers, its CA and its identity. An empty field is taken from
// its variable, but an identity comes either from the fields or from the variables. All files may
// change while the client runs.
type Config struct {
	// Servers is a comma-separated list of host:port. Default: WEIR_SERVER, or 127.0.0.1:7420.
	Servers string
	// CAFile turns TLS on. Default: WEIR_CA_FILE, or /var/run/secrets/weir.dev/ca.crt.
	CAFile string
	// TokenFile has the identity. Default: WEIR_TOKEN_FILE, or /var/run/secrets/weir.dev/token if
	// there is no other identity.
	TokenFile string
	// ServerName is expected in certificates instead of the host. Default: WEIR_TLS_SERVER_NAME.
	ServerName string
	// AllowPlaintextCredentials lets a token or a password leave this machine without TLS. Use it
	// only if a service mesh encrypts. Default: WEIR_ALLOW_PLAINTEXT_CREDENTIALS=true.
	AllowPlaintextCredentials bool
	// Logger gets failures of handlers, and those that the client overcomes. Default: slog.Default().
	Logger *slog.Logger
}

// ClientOption is a setting for NewClientWith. An identity that it sets counts as one of Config.
type ClientOption func(*clientOptions)

// clientOptions has the settings that Config cannot gain, because programs fill it without keys.
type clientOptions struct {
	Config
	user         string
	passwordFile string
	certFile     string
	keyFile      string
	name         string
}

// User signs in as a StreamUser, given as namespace/name. A token takes precedence. Default:
// WEIR_USER and WEIR_PASSWORD_FILE.
func User(name, passwordFile string) ClientOption {
	return func(c *clientOptions) {
		c.user = name
		c.passwordFile = passwordFile
	}
}

// ClientCertificate presents a certificate in PEM format, and turns TLS on. Default: WEIR_CERT_FILE
// and WEIR_KEY_FILE.
func ClientCertificate(certFile, keyFile string) ClientOption {
	return func(c *clientOptions) {
		c.certFile = certFile
		c.keyFile = keyFile
	}
}

// ClientName identifies the client in `weir describe` and in the console. Default: WEIR_CLIENT_NAME,
// or the host name, which in Kubernetes is that of the pod.
func ClientName(name string) ClientOption {
	return func(c *clientOptions) { c.name = name }
}

// settings is a Config that is complete and checked. A file is nil if there is none.
type settings struct {
	endpoints   []endpoint
	ca          *reloadedFile
	token       *reloadedFile
	password    *reloadedFile
	certificate *reloadedFile // with its key
	user        string
	serverName  string
	name        string
	zone        string
	log         *slog.Logger
}

type endpoint struct {
	target  string
	usesTLS bool
	isLocal bool
}

// withDefaults fills empty fields from the variables, and then from the volume of the pod.
func (c clientOptions) withDefaults(volume string) clientOptions {
	mounted := func(name string) string {
		path := filepath.Join(volume, name)
		if _, err := os.Stat(path); err != nil {
			return ""
		}
		return path
	}

	c.Servers = cmp.Or(c.Servers, os.Getenv("WEIR_SERVER"), "127.0.0.1:7420")
	c.CAFile = cmp.Or(c.CAFile, os.Getenv("WEIR_CA_FILE"), mounted("ca.crt"))
	c.ServerName = cmp.Or(c.ServerName, os.Getenv("WEIR_TLS_SERVER_NAME"))
	c.AllowPlaintextCredentials = c.AllowPlaintextCredentials || os.Getenv("WEIR_ALLOW_PLAINTEXT_CREDENTIALS") == "true"
	c.name = cmp.Or(c.name, os.Getenv("WEIR_CLIENT_NAME"), hostName())
	c.Logger = cmp.Or(c.Logger, slog.Default())

	// An identity comes from one place, because a token from another would replace it.
	if !c.hasIdentity() {
		c.TokenFile = os.Getenv("WEIR_TOKEN_FILE")
		c.user, c.passwordFile = variablePair("WEIR_USER", "WEIR_PASSWORD_FILE")
		c.certFile, c.keyFile = variablePair("WEIR_CERT_FILE", "WEIR_KEY_FILE")
	}
	if !c.hasIdentity() {
		c.TokenFile = mounted("token")
	}
	return c
}

// variablePair ignores a secret without its owner, which asks for no identity.
func variablePair(owner, secret string) (string, string) {
	if os.Getenv(owner) == "" {
		return "", ""
	}
	return os.Getenv(owner), os.Getenv(secret)
}

func (c clientOptions) hasIdentity() bool {
	return cmp.Or(c.TokenFile, c.user, c.passwordFile, c.certFile, c.keyFile) != ""
}

func hostName() string {
	name, err := os.Hostname()
	if err != nil || !isPrintable(name) {
		return "weir-go"
	}
	return name[:min(len(name), nameBytesMax)]
}

func (config Config) resolve(volume string, options ...ClientOption) (settings, error) {
	c := clientOptions{Config: config}
	for _, option := range options {
		option(&c)
	}

	c = c.withDefaults(volume)
	found := settings{user: c.user, serverName: c.ServerName, name: c.name, log: c.Logger}
	if len(c.name) > nameBytesMax || !isPrintable(c.name) {
		return found, fmt.Errorf("the client's name must have at most %d printable ASCII characters; check WEIR_CLIENT_NAME", nameBytesMax)
	}
	found.zone = os.Getenv("WEIR_ZONE")
	if !isPrintable(found.zone) {
		return found, fmt.Errorf("the zone %q is not printable ASCII; check WEIR_ZONE", found.zone)
	}
	if err := found.loadFiles(c); err != nil {
		return found, err
	}

	for address := range strings.SplitSeq(c.Servers, ",") {
		endpoint, err := parseAddress(strings.TrimSpace(address), found.ca != nil || found.certificate != nil)
		if err != nil {
			return found, err
		}
		if found.secret() != nil && !(endpoint.usesTLS || endpoint.isLocal || c.AllowPlaintextCredentials) {
			return found, fmt.Errorf("refusing to send a token or a password to %s without TLS; set WEIR_CA_FILE and omit http://, "+
				"or set WEIR_ALLOW_PLAINTEXT_CREDENTIALS=true if a service mesh encrypts", address)
		}
		found.endpoints = append(found.endpoints, endpoint)
	}
	return found, nil
}

func (s *settings) loadFiles(c clientOptions) (err error) {
	load := func(variable string, parse func(string) (string, error), paths ...string) *reloadedFile {
		if slices.Contains(paths, "") {
			return nil
		}
		file := &reloadedFile{paths: paths, variable: variable, parse: parse, log: s.log}
		err = errors.Join(err, file.load())
		return file
	}

	s.ca = load("WEIR_CA_FILE", parseCA, c.CAFile)
	s.certificate = load("WEIR_CERT_FILE and WEIR_KEY_FILE", parseCertificate, c.certFile, c.keyFile)
	switch {
	case c.TokenFile != "":
		s.token = load("WEIR_TOKEN_FILE", parseToken, c.TokenFile)
	case (c.certFile == "") != (c.keyFile == ""):
		return errors.New("set both WEIR_CERT_FILE and WEIR_KEY_FILE, or both arguments of ClientCertificate")
	case (c.user == "") != (c.passwordFile == ""):
		return errors.New("set both WEIR_USER and WEIR_PASSWORD_FILE, or both arguments of User")
	default:
		s.password = load("WEIR_PASSWORD_FILE", parsePassword, c.passwordFile)
	}
	return err
}

// secret returns the file of the token or of the password, or nil.
func (s *settings) secret() *reloadedFile {
	return cmp.Or(s.token, s.password)
}

// identityAdvice is the remedy for a refused credential.
func (s *settings) identityAdvice() string {
	switch {
	case s.password != nil:
		return "check WEIR_USER, which is namespace/name, and WEIR_PASSWORD_FILE"
	case s.certificate != nil && s.token == nil:
		return "check that the listener accepts the certificate of WEIR_CERT_FILE"
	default:
		return "check that WEIR_TOKEN_FILE, or the pod's volume, has a current token with the audience of this cluster"
	}
}

var addressPattern = regexp.MustCompile(`^(?:(https?)://)?((\[[0-9A-Fa-f:.]+\]|[\w.-]+):([0-9]+))$`)

func parseAddress(address string, prefersTLS bool) (endpoint, error) {
	if strings.HasPrefix(address, "unix:") {
		return endpoint{target: address, isLocal: true}, nil
	}
	if parts := addressPattern.FindStringSubmatch(address); parts != nil {
		scheme, host := parts[1], strings.Trim(parts[3], "[]")
		if port, err := strconv.ParseUint(parts[4], 10, 16); err == nil && port > 0 {
			return endpoint{
				// The name is then resolved for each connection.
				target:  "passthrough:///" + parts[2],
				usesTLS: scheme == "https" || (scheme == "" && prefersTLS),
				isLocal: host == "localhost" || net.ParseIP(host).IsLoopback(),
			}, nil
		}
	}
	return endpoint{}, fmt.Errorf("'%s' is not a valid address: use host:port with a port from 1 to 65535, "+
		"https://host:port, or unix:PATH", address)
}
