package connect

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/bizra/bizra/internal/periodic"
	"github.com/bizra/bizra/p2p/discover"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
)

const (
	// upkeepTimeout limits what a context does besides the user's command, which must also work without a quorum.
	upkeepTimeout      = 5 * time.Second
	loginRenewInterval = grant.LeaseMillis * time.Millisecond / 4
)

// Connect returns a connection to the context's region. version is that of the program. Closing the connection stores
// new voters and documents.
func (c *Context) Connect(version string) (*Connection, error) {
	to, err := c.target(version)
	if err != nil {
		return nil, err
	}

	to.Save = c.voterSaver(to.Voters)
	conn, err := Connect(to)
	if err != nil {
		return nil, err
	}

	conn.login = c
	return conn, nil
}

func (c *Context) target(version string) (Target, error) {
	document, err := c.readDocument(fileFirstDocument)
	if err != nil {
		return Target{}, err
	}

	key, err := c.LoginKey()
	return Target{
		Key:       key,
		Document:  document,
		Region:    c.Region,
		Addresses: c.Addresses,
		Voters:    c.knownVoters(),
		Version:   version,
	}, err
}

func (c *Context) knownVoters() []byte {
	state, _ := os.ReadFile(c.Path(fileVoters)) // without it, the finder begins with the addresses
	return state
}

// voterSaver returns [Target.Save] for a finder that began with a state.
func (c *Context) voterSaver(loaded []byte) func([]byte) error {
	return func(state []byte) error {
		return c.locked(func() error {
			// Another process may have stored a removal that this one has not seen.
			if stored := c.knownVoters(); !bytes.Equal(stored, loaded) && !discover.Covers(state, stored) {
				return nil
			}

			loaded = state
			return c.write(fileVoters, state)
		})
	}
}

// catchUp learns what has changed during a command. The next command may be offline, or find the first voter gone.
func (c *Context) catchUp(conn *Connection) error {
	if !conn.answered.Load() {
		return nil
	}

	ctx, cancel := context.WithTimeout(context.Background(), upkeepTimeout)
	defer cancel()

	if conn.wrote.Load() && c.IsOperator() {
		conn.voters.Refresh(ctx)
	}
	return c.followNewer(ctx, conn)
}

// followNewer follows the region's documents if its voters have shown a later one than the pinned one.
func (c *Context) followNewer(ctx context.Context, conn *Connection) error {
	pinned, err := c.Document()
	if err != nil || conn.voters.Document().Version <= pinned.Version {
		return err
	}

	region, err := conn.Client(client.Config{RetriesMax: 2, Stale: true})
	if err == nil {
		err = c.follow(ctx, region)
	}
	if err != nil {
		return fmt.Errorf("context %s cannot follow the newer federation document: %w", c.Name, err)
	}
	return nil
}

// KeepLease renews the lease that a reusable invitation has given, now and while conn is open. After a lapse, it joins
// again. It never releases the lease, which other commands may be using. It fails only if the region refuses.
func (c *Context) KeepLease(ctx context.Context, conn *Connection) error {
	if !c.Leased {
		return nil
	}

	line, err := ReadInvitation(c.Path(fileInvitation))
	if err != nil {
		return err
	}
	key, err := c.LoginKey()
	if err != nil {
		return err
	}

	lease := &Lease{Host: conn.host, Key: key, Voters: conn.voters, Invitation: line}
	renew := func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, upkeepTimeout)
		defer cancel()
		_, err := lease.Renew(ctx)
		return err
	}
	if err := renew(ctx); errors.Is(err, ErrRefused) {
		return err
	}

	conn.whileOpen(func(open context.Context) {
		for periodic.Sleep(open, loginRenewInterval) == nil {
			_ = renew(open) // if the lease ends, the next request says so
		}
	})
	return nil
}

// ErrNoAgent means that a login cannot sign proofs.
var ErrNoAgent = errors.New("signs no proofs")

// Agent returns the agent that signs the proofs of this login. Its key is the login key, so that it ends with the
// login. A reader gets [ErrNoAgent].
func (c *Context) Agent() (key *pci.PrivateKey, id string, err error) {
	if key, err = c.LoginKey(); err != nil {
		return nil, "", err
	}

	switch grant.Role(c.Role) {
	case grant.Agent:
		return key, c.Holder, nil
	case grant.Operator:
		return key, grant.NameFor("cli", key.Public()), nil
	default:
		return nil, "", fmt.Errorf("you are logged in to %s as %s, who %w: name an agent's key with "+
			"--key, or log in with a line from `bizra invite agent`", c.Name, c.Role, ErrNoAgent)
	}
}

// RegisterAgent registers an operator's [Context.Agent], unless the region has it. It reports whether it did. ask
// returns the passphrase of the operator key.
func (c *Context) RegisterAgent(ctx context.Context, region *client.Client, ask func() ([]byte, error)) (bool, error) {
	key, id, err := c.Agent()
	if err != nil || !c.IsOperator() {
		return false, err
	}
	if _, err := region.Agent(ctx, id); !errors.Is(err, wire.ErrNotFound) {
		return false, err
	}

	operator := &operate.Operator{Client: region}
	if operator.Key, err = c.OperatorKey(ask); err != nil {
		return false, err
	}

	agent := operate.Agent{ID: id, Type: pci.AgentPAT, Owner: client.Operator(operator.Key).AgentID, Key: key.Public()}
	registered := false
	err = c.locked(func() error {
		// Another command may have been faster. A second proof would be denied, and count against the operator.
		if _, err := region.Agent(ctx, id); !errors.Is(err, wire.ErrNotFound) {
			return err
		}

		registered = true
		_, err := operator.Do(ctx, operate.RegisterAgent(agent))
		return err
	})
	if err != nil {
		return false, fmt.Errorf("register agent %s for your login: %w", id, err)
	}
	return registered, nil
}
