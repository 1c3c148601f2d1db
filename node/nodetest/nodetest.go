// Package nodetest runs a real node inside a test, with Raft, store, ledger and HTTP API. Use it to test programs that
// use [github.com/bizra/bizra/sdk/go/client].
//
// Call [Start], connect to [Node.URL], and call [Node.Stop] when done. [github.com/bizra/bizra/sdk/go/integration] has
// runnable examples.
//
// The node is a complete single-region federation, so it produces real certificates and bundles. Any key may register
// as an agent. Import the package only in tests, because it links the whole server.
package nodetest

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/node/internal/auth"
	"github.com/bizra/bizra/node/retention"
	"github.com/bizra/bizra/node/ui"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/sdk/go/operate"
)

// Node is a running node.
type Node struct {
	URL      string               // address of its HTTP API
	Document *federation.Document // its federation document
	Operator *pci.PrivateKey      // key of the region's operator
	Clock    *Clock
	// Configure, if set, modifies the node's configuration on each start.
	Configure func(*node.Config)

	fed    *fsmtest.Federation
	agents int

	dir    string
	http   string
	listen string // multiaddr, once an invitation names it
	node   *node.Node
}

// Start starts a node and waits until it is ready. It uses the default constitution with open registration.
// The change functions can modify the federation document before startup.
func Start(ctx context.Context, change ...func(*federation.Document)) (*Node, error) {
	return StartWith(ctx, Options{}, change...)
}

// Options configures [StartWith].
type Options struct {
	// DaysAgo sets the clock back. Regular clients can submit once [Node.PassDay] has been called that many times.
	DaysAgo   int
	Configure func(*node.Config) // see [Node]
}

// WithRetention returns an [Options.Configure] function equivalent to the --keep and --archive flags.
func WithRetention(days retention.Keep, archive string) func(*node.Config) {
	return func(cfg *node.Config) {
		cfg.Keep = days
		cfg.Archive = archive
	}
}

// PagePaths returns the patterns of all pages that a node serves.
func PagePaths() []string { return ui.Paths() }

// StartWith is like [Start] but accepts options.
func StartWith(ctx context.Context, opts Options, change ...func(*federation.Document)) (*Node, error) {
	dir, err := os.MkdirTemp("", "nodetest")
	if err != nil {
		return nil, err
	}

	defaults := []func(*federation.Document){fsmtest.DefaultRules, fsmtest.OpenRegistration}
	fed := fsmtest.New(1, 1, append(defaults, change...)...)
	n := &Node{dir: dir, http: "127.0.0.1:0", fed: fed, Document: fed.Document, Operator: fed.Operators["a"]}
	n.Configure = opts.Configure
	n.Clock = &Clock{Env: node.OSEnv()}
	n.Clock.Advance(-time.Duration(opts.DaysAgo) * Day)

	if err := n.fed.WriteDataDir(n.DataDir(), "a", 0); err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}
	if err := n.Up(ctx); err != nil {
		return nil, errors.Join(err, n.Stop())
	}
	return n, nil
}

// DataDir returns the node's data directory.
func (n *Node) DataDir() string { return filepath.Join(n.dir, "home") }

// Up restarts the node at the same address after Down.
func (n *Node) Up(ctx context.Context) error {
	listen := cmp.Or(n.listen, "/ip4/127.0.0.1/tcp/0")
	cfg := node.Config{DataDir: n.DataDir(), Listen: []string{listen}, HTTP: n.http, Version: "test"}
	cfg.CallIndexPath = filepath.Join(cfg.DataDir, datadir.FileCallIndex)
	cfg.Raft.HeartbeatTimeout = 100 * time.Millisecond
	cfg.Raft.ElectionTimeout = 100 * time.Millisecond
	cfg.Raft.LeaseTimeout = 50 * time.Millisecond
	cfg.API.Open = true
	cfg.Env = n.Clock
	if n.Clock.ahead.Load() != 0 {
		cfg.Raft.SealInterval = 4 * pollInterval // each day waits for a certificate
	}
	if n.Configure != nil {
		n.Configure(&cfg)
	}

	started, err := node.Start(ctx, cfg)
	if err != nil {
		return err
	}

	n.node = started
	n.URL = started.HTTPAddress()
	n.http = n.URL[len("http://"):]
	return node.AwaitReady(ctx, started)
}

// Invite records an invitation with a new key, and returns it.
func (n *Node) Invite(ctx context.Context, invite grant.Invite) (*connect.Invitation, error) {
	secret, err := pci.GenerateKey()
	if err != nil {
		return nil, err
	}
	region, err := client.New(client.Config{URLs: []string{n.URL}})
	if err != nil {
		return nil, err
	}
	defer region.Close()

	line := &connect.Invitation{
		Role:       invite.Role,
		Federation: n.Document.Name,
		Region:     "a",
		Secret:     secret.Seed(),
		Addresses:  n.node.Addresses(),
		Document:   n.Document.Digest(),
	}
	n.listen, _, _ = strings.Cut(line.Addresses[0], "/p2p/")

	invite.Key = line.Key().Public()
	_, err = (&operate.Operator{Client: region, Key: n.Operator}).Invite(ctx, invite)
	return line, err
}

// Down stops the node and keeps its files.
func (n *Node) Down() error {
	if n.node == nil {
		return nil
	}
	err := n.node.Close()
	n.node = nil
	return err
}

// Stop stops the node and deletes its files.
func (n *Node) Stop() error { return errors.Join(n.Down(), os.RemoveAll(n.dir)) }

// RequireCredentials configures a node to grant no role to unauthenticated requests, even with open registration.
func RequireCredentials(cfg *node.Config) {
	cfg.API.Open = false
	cfg.API.SSO = new(auth.SSO)
}
