package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/bizra/bizra/api"
	"github.com/bizra/bizra/client"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
)

const (
	tunnelDialWithin = 5 * time.Second
	tunnelIdle       = time.Minute
)

// tunnel forwards this user's HTTP requests over libp2p to a node of the region that the user has joined.
// This machine has no copy of the region's ledger and no vote.
type tunnel struct {
	team  *team
	host  host.Host
	nodes []peer.AddrInfo
	at    atomic.Uint32 // index of the node to try first
}

// withTunnel calls use while the user's socket leads to the team's region. It does not wait for the region, because records can wait in the outbox.
func withTunnel(ctx context.Context, home userHome, t *team, log *slog.Logger, use func(context.Context) error) error {
	key, err := pci.LoadKey(home.path(fileTeamKey))
	if err != nil {
		return fmt.Errorf("read the key of this machine: %w", err)
	}
	h, err := newHost(key)
	if err != nil {
		return err
	}
	defer h.Close()
	l, err := api.ListenSocket(home.path(fileSocket))
	if err != nil {
		return err
	}
	u := &tunnel{team: t, host: h, nodes: must(t.nodes())} // parseTeam has checked them
	transport := &http.Transport{DialContext: u.dial, IdleConnTimeout: tunnelIdle, MaxIdleConnsPerHost: 2}
	proxy := &httputil.ReverseProxy{Transport: transport, ErrorHandler: u.unanswered, ErrorLog: slog.NewLogLogger(log.Handler(), slog.LevelDebug),
		Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(&url.URL{Scheme: "http", Host: t.Region}) }}
	serving, stop := context.WithCancel(context.WithoutCancel(ctx)) // use may need the tunnel until it returns
	server, ctx := errgroup.WithContext(ctx)
	server.Go(func() error { return serveHTTP(serving, l, proxy, log) })
	err = use(ctx)
	stop()
	return errors.Join(server.Wait(), err)
}

// newHost returns a libp2p host that only makes outgoing connections.
func newHost(key *pci.PrivateKey) (host.Host, error) {
	h, err := p2p.NewHost(p2p.Config{Key: key, Version: programVersion()})
	if err != nil {
		return nil, fmt.Errorf("start libp2p: %w", err)
	}
	return h, nil
}

// dial opens a stream to the node that answered last, otherwise to the next one that answers.
func (u *tunnel) dial(ctx context.Context, _, _ string) (net.Conn, error) {
	var errs []error
	for range u.nodes {
		at := u.at.Load()
		c, err := u.dialNode(ctx, u.nodes[int(at)%len(u.nodes)])
		if err == nil {
			return c, nil
		}
		errs = append(errs, err)
		u.at.CompareAndSwap(at, (at+1)%uint32(len(u.nodes))) //nolint:gosec // a region has few nodes
	}
	return nil, errors.Join(errs...)
}

func (u *tunnel) dialNode(ctx context.Context, to peer.AddrInfo) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, tunnelDialWithin)
	defer cancel()
	if err := p2p.Connect(ctx, u.host, to); err != nil {
		return nil, err
	}
	return p2p.DialConn(ctx, u.host, to.ID, p2p.ProtocolHTTP)
}

// unanswered answers a request if no node of the region did.
func (u *tunnel) unanswered(w http.ResponseWriter, r *http.Request, err error) {
	if r.Method == http.MethodGet && r.URL.Path == "/v1/policy" {
		// The constitution is public, and this machine has had it since joining. The hooks need it before the machine is registered.
		w.Header().Set("Content-Type", client.MediaJSON)
		_ = json.NewEncoder(w).Encode(u.team.policy()) // an error means that the client has gone
		return
	}
	p := client.Problem{Type: "about:blank", Title: http.StatusText(http.StatusServiceUnavailable), Status: http.StatusServiceUnavailable,
		Detail: fmt.Sprintf("no node of region %s answers: %v", u.team.Region, err)}
	if errors.Is(err, p2p.ErrCallRefused) {
		p.Detail = fmt.Sprintf("region %s does not know this machine yet: `bizra join` shows the command that an operator must run", u.team.Region)
	}
	w.Header().Set("Content-Type", client.MediaProblem)
	w.WriteHeader(p.Status)
	_ = json.NewEncoder(w).Encode(p) // an error means that the client has gone
}

const streamConnectTimeout = 10 * time.Second

// streamKey returns the key for a connection to a multiaddr: the one that --node-key names, else the signer's, else a new one. Nodes accept
// the keys of registered agents.
func streamKey(cmd *cobra.Command, signer pci.Signer) (*pci.PrivateKey, error) {
	if cmd.Flags().Changed("node-key") {
		var err error
		if signer, err = openKey(cmd, "node-key", "name the key file of a node"); err != nil {
			return nil, err
		}
	}
	if signer == nil {
		return newKey(), nil
	}
	key, ok := signer.(*pci.PrivateKey)
	if !ok {
		return nil, usagef("a connection to a multiaddr needs a private key, and an SSH agent does not reveal it: name a key file with --node-key, or an http:// URL with --node")
	}
	return key, nil
}

// dialStream returns a client that sends its HTTP requests over libp2p to a node at a multiaddr, for nodes without a reachable HTTP address.
func dialStream(cmd *cobra.Command, multiaddr string, signer pci.Signer) (*client.Client, error) {
	to, err := p2p.ParseAddress(multiaddr)
	if err != nil {
		return nil, &usageError{err}
	}
	key, err := streamKey(cmd, signer)
	if err != nil {
		return nil, err
	}
	h, err := newHost(key)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(cmd.Context(), streamConnectTimeout)
	defer cancel()
	if err := h.Connect(ctx, to); err != nil {
		return nil, fmt.Errorf("no node answers at %s: is one running there, under this peer ID? (%w)", multiaddr, err)
	}
	open := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return p2p.DialConn(ctx, h, to.ID, p2p.ProtocolHTTP)
	}
	cfg := client.Config{URLs: []string{"http://node"}, HTTPClient: &http.Client{Transport: &http.Transport{DialContext: open}}, RetriesMax: -1,
		UserAgent: userAgent(), OnPause: sayOnce(cmd)}
	if _, err := must(client.New(cfg)).Status(ctx); errors.Is(err, p2p.ErrCallRefused) {
		return nil, fmt.Errorf("the node does not accept this key over libp2p: give its http:// URL as --node, or the key of a registered agent as --key (%w)", err)
	} else if err != nil {
		return nil, err
	}
	cfg.RetriesMax = submitRetriesMax
	return client.New(cfg)
}
