// Reads the files of certificates and credentials, and follows their changes.

package weir

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync"
)

// reloadedFile is read at each use. While it cannot be used, its last content stays in use.
type reloadedFile struct {
	// A certificate and its key are read as one text, because they must match.
	paths    []string
	variable string
	parse    func(text string) (content string, err error)
	log      *slog.Logger

	mutex     sync.Mutex
	content   string
	hasWarned bool
}

func (f *reloadedFile) load() error {
	content, err := readFiles(f.paths)
	if err == nil {
		content, err = f.parse(content)
	}
	if err != nil {
		return fmt.Errorf("cannot use %s: %w; check %s", strings.Join(f.paths, " with "), err, f.variable)
	}

	f.content = content
	return nil
}

// read returns the content, which is empty for a nil file.
func (f *reloadedFile) read() string {
	if f == nil {
		return ""
	}
	f.mutex.Lock()
	defer f.mutex.Unlock()

	err := f.load()
	if err != nil && !f.hasWarned {
		f.log.Warn("the previous content stays in use", "error", err)
	}
	f.hasWarned = err != nil
	return f.content
}

func readFiles(paths []string) (text string, err error) {
	for _, path := range paths {
		bytes, err := os.ReadFile(path)
		if err != nil {
			return "", err
		}
		text += string(bytes) + "\n"
	}

	if strings.TrimSpace(text) == "" {
		return "", errors.New("the file is empty")
	}
	return text, nil
}

func parseCA(text string) (string, error) {
	text = strings.TrimSpace(text)
	if !x509.NewCertPool().AppendCertsFromPEM([]byte(text)) {
		return "", errors.New("no valid certificate in PEM format")
	}
	return text, nil
}

func parseToken(text string) (string, error) {
	token := strings.TrimSpace(text)
	if !isPrintable(token) {
		return "", errors.New("the token is not a single line of text")
	}
	return token, nil
}

func parsePassword(text string) (string, error) {
	return strings.TrimRight(text, "\r\n"), nil
}

func parseCertificate(text string) (string, error) {
	_, err := keyPair(text)
	return text, err
}

func keyPair(text string) (*tls.Certificate, error) {
	pair, err := tls.X509KeyPair([]byte(text), []byte(text))
	return &pair, err
}

// isPrintable reports whether the metadata of a call can carry a text.
func isPrintable(text string) bool {
	return !strings.ContainsFunc(text, func(r rune) bool { return r < ' ' || r > '~' })
}
