// Package invited connects a program to a region with nothing but an agent's invitation.
//
// It makes the agent's key where the program runs, uses the line, and sends requests to verified voters over libp2p.
// It renews the lease of a reusable invitation, joins again with the same key after a lapse, and releases the lease at
// the end. It never stores the line. It judges no call: package attach puts a governor on top of it.
package invited

import (
	"bytes"
	"context"
	"crypto/hkdf"
	"crypto/sha256"
	"errors"
	"io"
	"net/http"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/sdk/wire"
)

const (
	renewInterval = grant.LeaseMillis * time.Millisecond / 4
	checkInterval = 30 * time.Second // how often an idle agent looks whether a renewal is due
	version       = "agent"          // what the voters see in place of a program's version
)

// Agent is an agent that a region has admitted, with a client for that region. It is safe for concurrent use.
type Agent struct {
	*client.Client

	ID       string // its agent_id, which the region has chosen
	Key      *pci.PrivateKey
	CallKey  []byte // a secret of all agents with this invitation, for the ids of their calls; it admits nobody
	Region   string
	Document *federation.Document // that its invitation names

	conn  *connect.Connection
	link  *leasedLink
	users *os.File // see [Open]; nil after [Join]
	stop  context.CancelFunc
	renew sync.WaitGroup
}

// Join uses an agent's invitation: a line, a file that has one, or with "" $BIZRA_INVITATION. The key exists only in
// memory, so each call admits a new agent; [Open] keeps it. The context limits only the joining. The caller must close
// the agent.
//
// The error matches [connect.ErrRefused] if the line is unknown, used, expired, revoked or full.
func Join(ctx context.Context, lineOrFile string) (*Agent, error) {
	line, err := connect.ReadInvitation(lineOrFile)
	if err != nil {
		return nil, err
	}
	key, err := pci.GenerateKey()
	if err != nil {
		return nil, err
	}

	admitted, err := redeem(ctx, line, key)
	if err != nil {
		return nil, err
	}
	return dial(admitted, key, line, nil)
}

// admission is what an agent must know, besides its key, to reach its region.
type admission struct {
	ID        string   `json:"agent_id"`
	Region    string   `json:"region"`
	Addresses []string `json:"addresses"`
	Document  []byte   `json:"document"`
	Voters    []byte   `json:"voters"`
	CallKey   []byte   `json:"call_key"`
}

func redeem(ctx context.Context, line *connect.Invitation, key *pci.PrivateKey) (admission, error) {
	if err := line.CheckRole(grant.Agent); err != nil {
		return admission{}, err
	}
	host, err := connect.NewHost(key, version)
	if err != nil {
		return admission{}, err
	}
	defer host.Close()

	got, err := connect.Redeem(ctx, host, line, grant.Invitee{Key: key})
	if err != nil {
		return admission{}, err
	}

	callKey, err := hkdf.Key(sha256.New, line.Secret[:], nil, "bizra ids of calls", sha256.Size)
	if err != nil {
		return admission{}, err
	}
	return admission{
		ID:        got.Name,
		Region:    got.Region,
		Addresses: line.Addresses,
		Document:  got.Document.Canonical(),
		Voters:    got.Voters,
		CallKey:   callKey,
	}, nil
}

// dial does not wait for the region. line and saveVoters may be nil.
func dial(
	admitted admission, key *pci.PrivateKey, line *connect.Invitation, saveVoters func([]byte) error,
) (*Agent, error) {
	document, err := federation.Parse(admitted.Document)
	if err != nil {
		return nil, err
	}
	conn, err := connect.Connect(connect.Target{
		Key:       key,
		Document:  document,
		Region:    admitted.Region,
		Addresses: admitted.Addresses,
		Voters:    admitted.Voters,
		Save:      saveVoters,
		Version:   version,
	})
	if err != nil {
		return nil, err
	}

	agent := &Agent{ID: admitted.ID, Key: key, Region: admitted.Region, Document: document, conn: conn}
	agent.CallKey = admitted.CallKey
	agent.link = newLeasedLink(conn, conn.Lease(key, line))
	agent.Client, err = client.New(client.Config{
		URLs:       []string{agent.URL()},
		HTTPClient: agent.HTTPClient(),
		Keys:       func() []pci.Signer { return []pci.Signer{key} },
	})
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}

	ctx, stop := context.WithCancel(context.Background())
	agent.stop = stop
	agent.renew.Go(func() { agent.link.keep(ctx) })
	return agent, nil
}

// Sender returns the agent as the signer of proofs.
func (a *Agent) Sender() client.Sender { return client.Sender{Key: a.Key, AgentID: a.ID} }

// URL names the region in requests of [Agent.HTTPClient]. No other client can reach it.
func (a *Agent) URL() string { return "http://" + a.Region + "." + a.Document.Name + ".invalid" }

// HTTPClient returns a client that sends every request to a voter of the region.
func (a *Agent) HTTPClient() *http.Client { return &http.Client{Transport: a.link} }

// Close ends the connection. It releases the lease, unless another process uses the same folder. If the region does
// not answer within a few seconds, the lease ends by itself within an hour.
func (a *Agent) Close() error {
	a.stop()
	a.renew.Wait()

	if a.users != nil {
		defer a.users.Close()
	}
	if a.users == nil || durable.TryUpgrade(a.users) {
		_ = a.link.lease.Release(context.Background())
	}
	return a.conn.Close()
}

// lease is what this package uses of [connect.Lease].
type lease interface {
	Renew(context.Context) (p2p.AccessStatus, error)
	Release(context.Context) error
}

// leasedLink sends requests, and makes sure first that the agent has its lease.
type leasedLink struct {
	voters  http.RoundTripper
	lease   lease
	turn    chan struct{} // held during a renewal
	renewed atomic.Int64  // in Unix milliseconds, because only the wall clock runs while a container is frozen
}

func newLeasedLink(voters http.RoundTripper, lease lease) *leasedLink {
	return &leasedLink{voters: voters, lease: lease, turn: make(chan struct{}, 1)}
}

// keep renews the lease of an agent that sends nothing, until the context ends.
func (l *leasedLink) keep(ctx context.Context) {
	for periodic.Sleep(ctx, periodic.Vary(checkInterval)) == nil {
		_ = l.renewIfDue(ctx) // the next request reports it
	}
}

// renewIfDue renews the lease, or joins again. The error is an [*connect.RefusedError] if the agent has no access.
func (l *leasedLink) renewIfDue(ctx context.Context) error {
	select {
	case l.turn <- struct{}{}:
		defer func() { <-l.turn }()
	case <-ctx.Done():
		return ctx.Err()
	}

	if age := time.Since(time.UnixMilli(l.renewed.Load())); age.Abs() < renewInterval {
		return nil
	}

	standing, err := l.lease.Renew(ctx)
	if err != nil {
		return err
	}
	if standing.State != grant.Active {
		return &connect.RefusedError{Reason: standing.Reason, Message: grant.Explain(standing.Reason)}
	}

	l.renewed.Store(time.Now().UnixMilli())
	return nil
}

// RoundTrip implements [http.RoundTripper]. If the region refuses the agent, the response says why.
func (l *leasedLink) RoundTrip(request *http.Request) (*http.Response, error) {
	response, err := l.send(request)

	// The lease may have ended early, for example because a copy of this container has released it.
	if errors.Is(err, p2p.ErrCallRefused) {
		l.renewed.Store(0)
		response, err = l.sendAgain(request)
	}

	if errors.Is(err, connect.ErrRefused) || errors.Is(err, p2p.ErrCallRefused) {
		return refusal(request, err), nil
	}
	return response, err
}

func (l *leasedLink) send(request *http.Request) (*http.Response, error) {
	if err := l.renewIfDue(request.Context()); err != nil {
		if request.Body != nil {
			_ = request.Body.Close() // a transport must close it
		}
		return nil, err
	}
	return l.voters.RoundTrip(request)
}

func (l *leasedLink) sendAgain(request *http.Request) (_ *http.Response, err error) {
	if request.Body == nil || request.Body == http.NoBody {
		return l.send(request)
	}
	if request.GetBody == nil {
		return nil, errors.New("the lease must be renewed: send the request again")
	}

	again := request.Clone(request.Context())
	if again.Body, err = request.GetBody(); err != nil {
		return nil, err
	}
	return l.send(again)
}

// refusal returns the response for an agent without access. Its code makes a governor deny calls. Its status makes a
// client try again, because a voter that lags behind may be wrong.
func refusal(request *http.Request, why error) *http.Response {
	problem := wire.Problem{
		Type:   "about:blank",
		Title:  http.StatusText(http.StatusServiceUnavailable),
		Status: http.StatusServiceUnavailable,
		Detail: "this agent has no access: " + why.Error(),
		Code:   new(pci.RejectRoleViolation),
	}
	return &http.Response{
		StatusCode:    problem.Status,
		Header:        http.Header{"Content-Type": {wire.MediaProblem}},
		Body:          io.NopCloser(bytes.NewReader(homefile.Marshal(problem))),
		ContentLength: -1,
		Request:       request,
	}
}
