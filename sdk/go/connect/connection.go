package connect

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/p2p/discover"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

// Target says which region to connect to, and as whom.
type Target struct {
	Key       *pci.PrivateKey      // the libp2p identity
	Document  *federation.Document // trusted
	Region    string
	Addresses []string           // multiaddrs with which to begin, besides those in the document
	Voters    []byte             // what Save got last; may be nil
	Save      func([]byte) error // stores what is known about the voters; may be nil
	Version   string             // of the program
	Log       *slog.Logger       // may be nil
}

// nodes returns the target's addresses, then those of the document's voters.
func (t Target) nodes() ([]peer.AddrInfo, error) {
	addresses := slices.Clone(t.Addresses)
	if region, ok := t.Document.Region(t.Region); ok {
		for _, voter := range region.Voters {
			for _, address := range voter.Addresses {
				addresses = append(addresses, address+"/p2p/"+p2p.PeerID(voter.NodeKey).String())
			}
		}
	}
	return p2p.ParseAddresses("", addresses)
}

// Connection is a [Link] with its own host and finder.
type Connection struct {
	*Link

	host    host.Host
	stop    context.CancelFunc
	open    context.Context //nolint:containedctx // ends with Close
	running sync.WaitGroup

	login    *Context    // nil unless it is that of a context
	answered atomic.Bool // the last request got an answer
	wrote    atomic.Bool // a request may have changed the region
}

// Connect returns a connection to the voters of a region. It dials only when there is a request. The caller must close
// it.
func Connect(to Target) (*Connection, error) {
	nodes, err := to.nodes()
	if err != nil {
		return nil, err
	}
	h, err := NewHost(to.Key, to.Version)
	if err != nil {
		return nil, err
	}

	if to.Save == nil {
		to.Save = func([]byte) error { return nil }
	}
	log := cmp.Or(to.Log, slog.New(slog.DiscardHandler))

	voters := discover.NewFinder(h, to.Document, to.Region, nodes, to.Voters)
	ctx, stop := context.WithCancel(context.Background())
	conn := &Connection{Link: NewLink(h, to.Region, voters), host: h, open: ctx, stop: stop}
	conn.whileOpen(func(open context.Context) { voters.Run(open, to.Save, log) })
	return conn, nil
}

// whileOpen runs a task whose context ends with the connection.
func (c *Connection) whileOpen(task func(open context.Context)) {
	c.running.Go(func() { task(c.open) })
}

// RoundTrip implements [http.RoundTripper]. See [Link.RoundTrip].
func (c *Connection) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Method != http.MethodGet {
		c.wrote.Store(true)
	}

	res, err := c.Link.RoundTrip(r)
	if r.Context().Err() == nil {
		c.answered.Store(err == nil)
	}

	// A client repeats a request after any error, but this one will not pass.
	if c.login != nil && errors.Is(err, p2p.ErrAccessRevoked) {
		return forbidden("Context " + c.login.Name + " no longer works: " + p2p.ErrAccessRevoked.Error()), nil
	}
	return res, err
}

func forbidden(detail string) *http.Response {
	const status = http.StatusForbidden
	problem := wire.Problem{Type: "about:blank", Title: http.StatusText(status), Status: status, Detail: detail}
	body, _ := json.Marshal(problem) // it has only texts and numbers
	return &http.Response{
		StatusCode: status,
		Header:     http.Header{"Content-Type": {wire.MediaProblem}},
		Body:       io.NopCloser(bytes.NewReader(body)),
	}
}

// Client returns a client that uses the connection. It sets the URLs and the HTTP client of cfg.
func (c *Connection) Client(cfg client.Config) (*client.Client, error) {
	cfg.URLs = []string{"http://" + c.region}
	cfg.HTTPClient = &http.Client{Transport: c}
	return client.New(cfg)
}

// Close saves what the connection has learned, and ends its requests.
func (c *Connection) Close() (err error) {
	if c.login != nil {
		err = c.login.catchUp(c)
	}

	c.stop()
	c.running.Wait()
	return errors.Join(err, c.host.Close())
}
