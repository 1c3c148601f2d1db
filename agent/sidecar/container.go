package sidecar

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"time"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/sdk/go/connect"
)

// envOutbox names the directory for a container's key and records.
const envOutbox = connect.OutboxEnv

// startTimeout is for joining and fetching the first rules together, because either can be slow when many containers
// start at once. An SDK waits 30 seconds for a response.
const startTimeout = 25 * time.Second

// takeInvitation returns $BIZRA_INVITATION. If that is an invitation code, it replaces the variable with a placeholder,
// so that child processes do not inherit the secret.
func takeInvitation() string {
	value := os.Getenv(connect.InvitationEnv)
	if connect.IsInvitation(value) {
		_ = os.Setenv(connect.InvitationEnv, connect.Withhold(value)) // the name and the value are valid
	}
	return value
}

// container is what a process without a user's home needs to join a region.
type container struct {
	dir *connect.InstanceDir
}

// newContainer checks the value of $BIZRA_INVITATION, and creates the container's directory.
func newContainer(value string) (*container, error) {
	dir, err := connect.NewInstanceDir(value)
	if err != nil {
		return nil, err
	}
	return &container{dir: dir}, settings.CheckStandalone(dir.Path)
}

// join joins the region, and returns the container's agent and its home. The caller must close the agent.
func (c *container) join(ctx context.Context) (*connect.Instance, *homedir.Home, error) {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()

	const failFast = false // a single voter's report of a revocation must not stop the outbox
	agent, err := c.dir.Open(ctx, failFast)
	if err != nil {
		return nil, nil, fmt.Errorf("failed to join the region using %s: %w", connect.InvitationEnv, err)
	}

	home, err := homedir.OpenStandalone(ctx, c.dir.Path, settings.Standalone{
		AgentID:  agent.Name,
		Key:      agent.Key,
		CallKey:  agent.CallKey,
		URL:      "http://" + agent.Region + "." + agent.Document.Name + ".invalid", // only agent.Conn reaches it
		Client:   &http.Client{Transport: agent.Conn},
		Region:   agent.Region,
		Document: agent.Document,
	})
	if err != nil {
		return nil, nil, errors.Join(err, agent.Close())
	}
	return agent, home, nil
}
