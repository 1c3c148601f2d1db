package login

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/connect"
)

// upkeepTimeout limits the time spent on fetching new federation documents, so that a command still ends promptly if
// the region has no quorum.
const upkeepTimeout = 5 * time.Second

// Conn is a context's connection to its region. Closing it also pins the region's new federation documents.
type Conn struct {
	*connect.Conn

	login *Context
}

// Connect returns a connection to the context's region. version is the program version. The caller must close the
// connection.
func (c *Context) Connect(version string) (*Conn, error) {
	profile, err := c.Profile()
	if err != nil {
		return nil, err
	}

	conn, err := profile.Connect(connect.Options{Version: version, Explain: c.explainRefusal, FailFast: true})
	if err != nil {
		return nil, err
	}
	return &Conn{Conn: conn, login: c}, nil
}

// explainRefusal tells the user why the region rejected the login, and what to do.
func (c *Context) explainRefusal(refusal *connect.RefusedError) string {
	if refusal.Revoked() {
		return "Context " + c.Name + " is no longer valid: " + refusal.Message
	}
	return fmt.Sprintf("the region rejected your login %s: ask an operator for a new code from `bizra invite` (%s)",
		c.Name, refusal.Message)
}

// Close pins any new federation documents and closes the connection. It does so now because the next command may be
// offline or find that the first voter is gone. It never releases a lease, which other commands may be using.
func (c *Conn) Close() (err error) {
	if c.Responsive() {
		ctx, cancel := context.WithTimeout(context.Background(), upkeepTimeout)
		defer cancel()

		err = c.login.followIfOutdated(ctx, c.Conn)
	}
	return errors.Join(err, c.Conn.Close())
}

// followIfOutdated pins the region's later federation documents if its voters report a version after the pinned one.
func (c *Context) followIfOutdated(ctx context.Context, conn *connect.Conn) error {
	reportedVersion := conn.DocumentVersion(ctx)
	pinned, err := c.Document()
	if err != nil || reportedVersion <= pinned.Version {
		return err
	}

	region, err := conn.Client(client.Config{RetriesMax: 2, Stale: true})
	if err == nil {
		err = c.followDocuments(ctx, region)
	}
	if err != nil {
		return fmt.Errorf("context %s cannot update to the newer federation document: %w", c.Name, err)
	}
	return nil
}
