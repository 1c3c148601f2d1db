package connect

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"

	"github.com/bizra/bizra/governance/session"
	"github.com/bizra/bizra/internal/userhome"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/wire"
)

const (
	nodeEnv  = "BIZRA_NODE"
	tokenEnv = "BIZRA_TOKEN" //nolint:gosec // the name, not a token
)

// ClientOptions configures [NewClient]. The zero value is ready to use.
type ClientOptions struct {
	// Nodes lists the URLs of nodes in one region. If nil, the region is taken from $BIZRA_INVITATION, $BIZRA_NODE, or
	// `bizra up`.
	Nodes []string
	// Key is the agent's key. An invitation supplies its own key. By default, a new key is generated.
	Key pci.Signer
	// AgentID defaults to the name registered for the key.
	AgentID string
	// Token defaults to $BIZRA_TOKEN.
	Token string
	// RetriesMax is [client.Config.RetriesMax].
	RetriesMax int
}

// Client is an agent's connection to a region. It signs and submits one proof at a time and provides the same methods
// as the Python and TypeScript clients. It is safe for concurrent use.
//
// Errors match [wire.ErrAccessEnded] if the region rejects the invitation or its agent, or [ErrUnreachable] if the
// region does not respond. Test for ErrAccessEnded first, because that error may also be a [*pci.Reject].
type Client struct {
	// Region and Sender provide access to the rest of the API, such as [client.Client.OpenSession].
	Region *client.Client
	Sender client.Sender

	instance *Instance // nil without an invitation
}

// NewClient connects to the region specified by the options or the environment. A variable that is set but empty or
// invalid is an error; NewClient never falls back to another setting. The caller must close the client.
func NewClient(ctx context.Context, opts ClientOptions) (*Client, error) {
	if _, isInvited := os.LookupEnv(InvitationEnv); !isInvited || opts.Nodes != nil {
		return newDirectClient(ctx, opts)
	}
	if opts.Key != nil || opts.AgentID != "" || opts.Token != "" {
		return nil, fmt.Errorf("%s is set and determines this agent's identity: "+
			"omit Key, AgentID and Token, or specify the nodes to use them with", InvitationEnv)
	}

	instance, err := OpenInvited(ctx)
	if err != nil {
		return nil, err
	}

	// Do not send $BIZRA_TOKEN: it is meant for a node with a URL, which may be in another region.
	region, err := instance.Conn.Client(client.Config{RetriesMax: opts.RetriesMax})
	if err != nil {
		return nil, errors.Join(err, instance.Close())
	}

	sender := instance.Sender()
	sender.Directories = client.WorkingDirectories()
	return &Client{Region: region, Sender: sender, instance: instance}, nil
}

// OpenInvited opens the instance for $BIZRA_INVITATION, for a client that submits its own proofs. See [Client] for the
// errors it returns.
func OpenInvited(ctx context.Context) (*Instance, error) {
	codeOrFile := os.Getenv(InvitationEnv)
	if codeOrFile == "" {
		return nil, fmt.Errorf("%s is empty: set it to a code from `bizra invite agent`, or unset it", InvitationEnv)
	}
	dir, err := NewInstanceDir(codeOrFile)
	if err != nil {
		return nil, err
	}

	const failFast = true // nothing waits in an outbox, so the program should learn of a revocation at once
	instance, err := dir.Open(ctx, failFast)
	if refusal, isRefused := errors.AsType[*RefusedError](err); isRefused {
		return nil, &wire.Problem{
			Type:   wire.TypeAccessEnded,
			Title:  http.StatusText(http.StatusForbidden),
			Status: http.StatusForbidden,
			Detail: explainToAgent(refusal),
		}
	}
	if errors.Is(err, ErrUndecided) {
		return nil, fmt.Errorf("%w: %w", ErrUnreachable, err)
	}
	return instance, err
}

// newDirectClient returns a client that reaches nodes by their URLs, without an invitation.
func newDirectClient(ctx context.Context, opts ClientOptions) (_ *Client, err error) {
	if opts.Nodes == nil {
		if opts.Nodes, err = configuredNodes(); err != nil {
			return nil, err
		}
	}
	if opts.Key == nil {
		if opts.Key, err = pci.GenerateKey(); err != nil {
			return nil, err
		}
	}

	region, err := client.New(client.Config{
		URLs:       opts.Nodes,
		Token:      cmp.Or(opts.Token, os.Getenv(tokenEnv)),
		RetriesMax: opts.RetriesMax,
		Keys:       func() []pci.Signer { return []pci.Signer{opts.Key} },
	})
	if err != nil {
		return nil, err
	}

	if opts.AgentID == "" {
		// After any other failure the default id is used. If that is wrong, the denial names the right one.
		if opts.AgentID, err = region.AgentOf(ctx, opts.Key); isUnreachable(err) {
			region.Close()
			return nil, wrapUnreachable(err)
		}
	}

	sender := client.Sender{Key: opts.Key, AgentID: opts.AgentID, Directories: client.WorkingDirectories()}
	return &Client{Region: region, Sender: sender}, nil
}

// configuredNodes returns the URLs in $BIZRA_NODE, or else the socket of `bizra up`.
func configuredNodes() ([]string, error) {
	if value, isSet := os.LookupEnv(nodeEnv); isSet {
		urls := strings.Split(value, ",")
		if _, err := client.New(client.Config{URLs: urls}); err != nil {
			return nil, fmt.Errorf("%s is empty or not a URL: %w", nodeEnv, err)
		}
		return urls, nil
	}

	if home, err := userhome.Dir(); err == nil {
		socket := filepath.Join(home, userhome.FileSocket)
		if _, err := os.Stat(socket); err == nil {
			return []string{"unix://" + socket}, nil
		}
	}
	return nil, fmt.Errorf("no region is configured: set %s to a code from `bizra invite agent`, "+
		"set %s to the URL of a node, or run `bizra up`", InvitationEnv, nodeEnv)
}

// Open opens a session without a tool call. If the ID is empty, a random one is generated. It returns the same errors
// as [Client.Submit].
func (c *Client) Open(ctx context.Context, id string) (*outcome.Receipt, error) {
	// In upper case, one random ID in a million looks like an access token, which a region rejects.
	payload, err := client.OpenPayload(cmp.Or(id, strings.ToLower(rand.Text())))
	if err != nil {
		return nil, err
	}
	return c.Record(ctx, payload)
}

// Call submits a tool call as the step after parent. Run the tool only if the error is nil. Call returns the same
// errors as [Client.Submit].
func (c *Client) Call(ctx context.Context, parent *outcome.Receipt, call client.Action) (*outcome.Receipt, error) {
	return c.submitTransition(ctx, parent, session.Computing, call)
}

// Step moves the session to a state such as "terminated" without a tool call. previous is the result of the preceding
// call: "done", "failed", or "" if unknown. Step returns the same errors as [Client.Submit].
func (c *Client) Step(
	ctx context.Context, parent *outcome.Receipt, to string, previous session.Result,
) (*outcome.Receipt, error) {
	state, isState := session.ParseState(to)
	if !isState {
		return nil, fmt.Errorf("unknown session state %q: see docs/spec/protocol.md", to)
	}
	return c.submitTransition(ctx, parent, state, client.Action{Previous: previous})
}

// submitTransition signs and submits the step that moves parent's session to a state.
func (c *Client) submitTransition(
	ctx context.Context, parent *outcome.Receipt, to session.State, act client.Action,
) (*outcome.Receipt, error) {
	if parent == nil || parent.Head == "" {
		return nil, errors.New("a step requires the receipt of a previously accepted step, such as the one from Open")
	}

	payload, err := act.Transition(parent.Session, to)
	if err != nil {
		return nil, err
	}
	payload.StateHash = &parent.Head
	return c.Record(ctx, payload)
}

// Record signs and submits an arbitrary action. It returns the same errors as [Client.Submit].
func (c *Client) Record(ctx context.Context, payload *client.Payload) (*outcome.Receipt, error) {
	proof, err := c.Sign(ctx, payload)
	if err != nil {
		return nil, err
	}
	return c.Submit(ctx, proof)
}

// Sign signs an arbitrary action under the active policy without submitting it.
func (c *Client) Sign(ctx context.Context, payload *client.Payload) (*client.Proof, error) {
	proof, err := c.Region.Complete(ctx, payload, c.Sender)
	return proof, wrapUnreachable(err)
}

// Submit submits a proof, resending the same bytes until a node returns a decision. If the region denies the proof,
// Submit returns the receipt and a [*pci.Reject]. If no decision is reached, the error is an [*UndecidedError].
func (c *Client) Submit(ctx context.Context, proof *client.Proof) (*outcome.Receipt, error) {
	receipt, err := c.Region.Submit(ctx, proof.Submission())
	if err == nil {
		denial := receipt.Err()
		return receipt, denial
	}

	if _, isDenied := errors.AsType[*pci.Reject](err); isDenied {
		return nil, err
	}
	return nil, &UndecidedError{Proof: proof, cause: wrapUnreachable(err)}
}

// Receipt returns the receipt for a proof in the ledger, even if the proof was denied.
func (c *Client) Receipt(ctx context.Context, digest string) (*outcome.Receipt, error) {
	receipt, err := c.Region.Receipt(ctx, digest)
	return receipt, wrapUnreachable(err)
}

// Bundle returns a proof's bundle for use with package sdk/go/verify. It blocks until a certificate is available or ctx
// is done.
func (c *Client) Bundle(ctx context.Context, proof *outcome.Receipt) ([]byte, error) {
	const wait = true
	bundle, err := c.Region.Bundle(ctx, proof.Digest, wait)
	if errors.Is(err, client.ErrFinalityNotReached) {
		return nil, err
	}
	return bundle, wrapUnreachable(err)
}

// Close closes the connections and releases the lease of a reusable invitation.
func (c *Client) Close() error {
	c.Region.Close()
	if c.instance == nil {
		return nil
	}
	return c.instance.Close()
}

// UndecidedError means that the region may or may not have recorded a proof.
type UndecidedError struct {
	// Proof can be resubmitted. Signing the action again would create a second proof.
	Proof *client.Proof

	cause error
}

// Error implements error.
func (e *UndecidedError) Error() string { return e.cause.Error() + ". Submit the same proof again" }

// Unwrap returns the underlying error.
func (e *UndecidedError) Unwrap() error { return e.cause }

// wrapUnreachable adds [ErrUnreachable] and advice to the error of a request that no node has decided.
func wrapUnreachable(err error) error {
	if !isUnreachable(err) {
		return err
	}
	return fmt.Errorf("%w: check that it is running and reachable from this machine (%w)", ErrUnreachable, err)
}

// isUnreachable reports whether err is a network failure or a temporary problem, rather than a decision or a
// cancellation.
func isUnreachable(err error) bool {
	if problem, responded := errors.AsType[*wire.Problem](err); responded {
		return problem.Temporary() && !errors.Is(err, wire.ErrAccessEnded)
	}

	_, isNetworkError := errors.AsType[net.Error](err)
	return isNetworkError && !errors.Is(err, context.Canceled)
}
