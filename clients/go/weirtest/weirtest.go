// Package weirtest starts a real broker for a test. It needs the program `weir`, in the folder
// WEIR_BIN_DIR or else on the PATH.
package weirtest

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	weir "weir.dev/client"
)

const (
	startWithin = 2 * time.Minute
	// stopWithin is the time in which further broker processes end after `weir serve`.
	stopWithin = 30 * time.Second
)

// Server is a running `weir serve --secure`.
type Server struct {
	// Config has the addresses, the CA and the token of an administrator.
	Config weir.Config
	// Client has that configuration, and is closed at the end of the test.
	Client *weir.Client
}

// Start runs `weir serve` on free ports with these further flags, such as "--manifests=deploy". The
// end of the test stops it and deletes its data. If the test fails, it shows the broker's log.
func Start(t testing.TB, flags ...string) *Server {
	t.Helper()
	data := filepath.Join(t.TempDir(), "data")
	config := weir.Config{
		Servers:    serve(t, data, flags),
		CAFile:     filepath.Join(data, "security", "ca.crt"),
		TokenFile:  filepath.Join(data, "security", "admin.token"),
		ServerName: "localhost",
	}

	client, err := weir.NewClient(config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := client.Close(); err != nil {
			t.Logf("closing the client: %v", err)
		}
	})
	return &Server{Config: config, Client: client}
}

// Setenv directs clients with an empty weir.Config to this server, until the end of the test. Like
// t.Setenv, it cannot be used in parallel tests.
func (s *Server) Setenv(t testing.TB) {
	t.Setenv("WEIR_SERVER", s.Config.Servers)
	t.Setenv("WEIR_CA_FILE", s.Config.CAFile)
	t.Setenv("WEIR_TOKEN_FILE", s.Config.TokenFile)
	t.Setenv("WEIR_TLS_SERVER_NAME", s.Config.ServerName)
	for _, variable := range []string{"WEIR_USER", "WEIR_PASSWORD_FILE", "WEIR_CERT_FILE", "WEIR_KEY_FILE"} {
		t.Setenv(variable, "")
	}
}

// serve returns the addresses of the brokers once they are ready.
func serve(t testing.TB, data string, flags []string) string {
	t.Helper()
	var log bytes.Buffer
	command := serveCommand(data, flags)
	command.Stderr = &log
	output, err := command.StdoutPipe()
	if err == nil {
		err = command.Start()
	}
	if err != nil {
		t.Fatalf("cannot start weir: %v; put it on the PATH, or set WEIR_BIN_DIR to its folder", err)
	}

	kill := func() { _ = command.Process.Kill() } // it may have ended already
	t.Cleanup(func() {
		kill()
		if err := command.Wait(); t.Failed() {
			t.Logf("the log of weir serve (%v):\n%s", err, &log)
		}
	})

	limit := time.AfterFunc(startWithin, kill)
	defer limit.Stop()
	servers, err := readAddresses(output)
	if err != nil {
		t.Fatal(err)
	}
	go io.Copy(io.Discard, output) // a full pipe would block the server
	return servers
}

func serveCommand(data string, flags []string) *exec.Cmd {
	program := "weir"
	if folder := os.Getenv("WEIR_BIN_DIR"); folder != "" {
		program = folder + string(filepath.Separator) + program
	}

	arguments := []string{"serve", "--secure", "--no-console", "--output=json", "--listen=127.0.0.1:0", "--data=" + data}
	command := exec.Command(program, append(arguments, flags...)...)
	// The developer's variables describe another cluster.
	command.Env = slices.DeleteFunc(os.Environ(), func(variable string) bool {
		return strings.HasPrefix(variable, "WEIR_") && !strings.HasPrefix(variable, "WEIR_LOG")
	})
	command.WaitDelay = stopWithin
	endWithParent(command)
	return command
}

func readAddresses(output io.Reader) (string, error) {
	var ready struct{ Brokers []struct{ Client string } }
	if err := json.NewDecoder(output).Decode(&ready); err != nil || len(ready.Brokers) == 0 {
		return "", fmt.Errorf("weir serve has printed no addresses (%v); see its log", err)
	}

	var addresses []string
	for _, broker := range ready.Brokers {
		addresses = append(addresses, broker.Client)
	}
	return strings.Join(addresses, ","), nil
}
