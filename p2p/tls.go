package p2p

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"net"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/libp2p/go-libp2p/core/sec"
	"github.com/libp2p/go-libp2p/p2p/net/upgrader"
	libp2ptls "github.com/libp2p/go-libp2p/p2p/security/tls"
)

// nonExpiringCertificate returns an option for a TLS certificate that is valid by any clock. The key is the identity,
// so validity dates protect nothing. libp2p's own certificate is valid from one hour before the host starts, so peers
// would reject a host whose clock was ahead at that time.
//
// libp2p modifies the template, so each transport needs its own.
func nonExpiringCertificate() libp2ptls.IdentityOption {
	return libp2ptls.WithCertTemplate(&x509.Certificate{
		Subject:   pkix.Name{SerialNumber: rand.Text()},
		NotBefore: time.Date(1950, time.January, 1, 0, 0, 0, 0, time.UTC),
		NotAfter:  time.Date(9999, time.December, 31, 23, 59, 59, 0, time.UTC), // "no end" in RFC 5280
	})
}

// tlsTransport is libp2p's TLS over TCP with [nonExpiringCertificate], for which libp2p's own transport has no option.
// [libp2ptls.Identity] still creates and verifies the certificates.
type tlsTransport struct {
	identity *libp2ptls.Identity
	self     peer.ID
	muxers   []string // offered in the handshake, which saves a round trip
}

// newTLSTransport returns a TLS security transport for a node's key, which offers muxers through ALPN. It replaces
// libp2p's own, which has no option for a certificate that is valid regardless of the peers' clocks.
func newTLSTransport(key crypto.PrivKey, muxers []upgrader.StreamMuxer) (*tlsTransport, error) {
	self, err := peer.IDFromPrivateKey(key)
	if err != nil {
		return nil, err
	}
	identity, err := libp2ptls.NewIdentity(key, nonExpiringCertificate())
	if err != nil {
		return nil, err
	}

	transport := &tlsTransport{identity: identity, self: self}
	for _, muxer := range muxers {
		transport.muxers = append(transport.muxers, string(muxer.ID))
	}
	return transport, nil
}

func (*tlsTransport) ID() protocol.ID { return libp2ptls.ID }

func (t *tlsTransport) SecureInbound(ctx context.Context, plain net.Conn, want peer.ID) (sec.SecureConn, error) {
	return t.handshake(ctx, tls.Server, plain, want)
}

func (t *tlsTransport) SecureOutbound(ctx context.Context, plain net.Conn, want peer.ID) (sec.SecureConn, error) {
	return t.handshake(ctx, tls.Client, plain, want)
}

// handshake runs the TLS handshake on plain, and authenticates the peer as want. If want is empty, it accepts any peer
// that proves possession of a key. side is [tls.Client] or [tls.Server]. On failure, it closes plain.
func (t *tlsTransport) handshake(
	ctx context.Context, side func(net.Conn, *tls.Config) *tls.Conn, plain net.Conn, want peer.ID,
) (_ sec.SecureConn, err error) {
	defer func() {
		if err != nil {
			_ = plain.Close()
		}
	}()

	config, verified := t.identity.ConfigForPeer(want)
	config.NextProtos = slices.Concat(t.muxers, config.NextProtos)
	conn := &tlsConn{Conn: side(plain, config), self: t.self}
	if err := conn.HandshakeContext(ctx); err != nil {
		return nil, err
	}

	// libp2p's certificate check has sent the peer's key during the handshake, so don't wait for it.
	select {
	case conn.remoteKey = <-verified:
	default:
	}
	if conn.remoteKey == nil {
		return nil, errors.New("the peer did not authenticate with a key in the TLS handshake")
	}
	if conn.remote, err = peer.IDFromPublicKey(conn.remoteKey); err != nil {
		return nil, err
	}

	// If ALPN has selected a stream multiplexer, libp2p can skip a round trip to negotiate one.
	if chosen := conn.ConnectionState().NegotiatedProtocol; slices.Contains(t.muxers, chosen) {
		conn.state = network.ConnectionState{StreamMultiplexer: protocol.ID(chosen), UsedEarlyMuxerNegotiation: true}
	}
	return conn, nil
}

// tlsConn implements [sec.SecureConn].
type tlsConn struct {
	*tls.Conn

	self, remote peer.ID
	remoteKey    crypto.PubKey
	state        network.ConnectionState
}

func (c *tlsConn) LocalPeer() peer.ID                 { return c.self }
func (c *tlsConn) RemotePeer() peer.ID                { return c.remote }
func (c *tlsConn) RemotePublicKey() crypto.PubKey     { return c.remoteKey }
func (c *tlsConn) ConnState() network.ConnectionState { return c.state }
