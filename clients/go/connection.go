// Opens connections, and replaces those that fail.

package weir

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	grpcbackoff "google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
)

// messageBytesMax is the largest batch that a topic can accept, and its envelope.
const messageBytesMax = 34 << 20

// connection leads to one broker.
type connection struct {
	channel *grpc.ClientConn
	login   login
	inbox   atomic.Pointer[inbox]
	// The start of the first call that has timed out since the last response, or 0.
	silentSince atomic.Int64
}

// connectionPool has the connection for new calls, and the earlier ones that calls still use.
type connectionPool struct {
	settings     *settings
	interceptors []grpc.DialOption
	closed       chan struct{}

	mutex   sync.Mutex
	current *connection // nil until a call needs it
	address int         // index in settings.endpoints
	users   map[*connection]int
	lent    map[int]*connection // by address
}

// acquire returns the current connection, which stays open until it is released.
func (p *connectionPool) acquire() (*connection, error) {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	if p.isClosed() {
		return nil, ErrClosed
	}
	return p.useCurrent()
}

// lend returns a channel that stays open as long as the client, so there is only one for each address.
func (p *connectionPool) lend() (*grpc.ClientConn, error) {
	p.mutex.Lock()
	defer p.mutex.Unlock()

	if p.lent[p.address] == nil {
		connection, err := p.useCurrent()
		if err != nil {
			return nil, err
		}
		p.lent[p.address] = connection
	}

	lent := p.lent[p.address]
	if p.isClosed() {
		_ = lent.channel.Close() // it may be closed already
	} else if lent != p.current {
		lent.channel.Connect() // no call does that, and the program may watch its state
	}
	return lent.channel, nil
}

// useCurrent needs the mutex.
func (p *connectionPool) useCurrent() (*connection, error) {
	if p.current == nil {
		channel, err := p.settings.connect(p.settings.endpoints[p.address], p.interceptors)
		if err != nil {
			return nil, err
		}
		p.current = &connection{channel: channel, login: login{turn: make(chan struct{}, 1)}}
	}
	p.users[p.current]++
	return p.current, nil
}

// retain adds a user to a connection that the caller has acquired.
func (p *connectionPool) retain(connection *connection) {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	p.users[connection]++
}

func (p *connectionPool) release(connection *connection) {
	p.mutex.Lock()
	defer p.mutex.Unlock()

	p.users[connection]--
	if p.users[connection] == 0 && connection != p.current {
		delete(p.users, connection)
		go connection.channel.Close() // it may wait for a frozen broker
	}
}

// leave sends later calls to the next address, if they would use this acquired connection. Even a
// single address gets a new connection, because a Service may lead that to another broker.
func (p *connectionPool) leave(connection *connection) {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	if p.current == connection {
		p.current = nil
		p.address = (p.address + 1) % len(p.settings.endpoints)
	}
}

func (p *connectionPool) isClosed() bool {
	return isDone(p.closed)
}

func (p *connectionPool) close() (all error) {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	if p.isClosed() {
		return nil
	}

	close(p.closed)
	for connection := range p.users {
		all = errors.Join(all, connection.channel.Close())
	}
	return all
}

func isDone(done <-chan struct{}) bool {
	select {
	case <-done:
		return true
	default:
		return false
	}
}

func (s *settings) connect(to endpoint, interceptors []grpc.DialOption) (*grpc.ClientConn, error) {
	transport := insecure.NewCredentials()
	if to.usesTLS {
		transport = reloadingTLS{credentials.NewTLS(nil), s}
	}

	options := []grpc.DialOption{
		grpc.WithTransportCredentials(transport),
		grpc.WithUserAgent("weir-go/" + Version),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(messageBytesMax)),
		// A broker whose machine has failed is left after 20 s.
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 10 * time.Second}),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           grpcbackoff.Config{BaseDelay: 100 * time.Millisecond, Multiplier: 2, Jitter: 0.2, MaxDelay: time.Second},
			MinConnectTimeout: 5 * time.Second,
		}),
	}
	return grpc.NewClient(to.target, append(options, interceptors...)...)
}

// reloadingTLS reads the CA and the client certificate for each handshake.
type reloadingTLS struct {
	credentials.TransportCredentials
	*settings
}

func (t reloadingTLS) ClientHandshake(ctx context.Context, authority string, raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	config := &tls.Config{}
	if t.ca != nil {
		config.RootCAs = x509.NewCertPool()
		config.RootCAs.AppendCertsFromPEM([]byte(t.ca.read()))
	}
	if t.certificate != nil {
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return keyPair(t.certificate.read())
		}
	}
	if t.serverName != "" {
		authority = t.serverName
	}
	return credentials.NewTLS(config).ClientHandshake(ctx, authority, raw)
}

func (t reloadingTLS) Clone() credentials.TransportCredentials { return t }
