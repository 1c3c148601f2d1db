package sidecar

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"time"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/connect"
)

// envOutbox names the folder of a container, for its key and its records.
const envOutbox = "BIZRA_OUTBOX"

// joinTimeout is well below the 30 seconds for which an SDK waits for an answer.
const joinTimeout = 15 * time.Second

// withheld matches what a child process gets in place of a line. It has the line's id, by which a guard in that process
// finds the agent that its parent has made. The SDKs write the same form.
var withheld = regexp.MustCompile(`^withheld-([0-9a-f]{16})$`)

func lineID(text string) string {
	return fmt.Sprintf("%.8x", sha256.Sum256([]byte(strings.TrimSpace(text))))
}

// takeInvitation returns $BIZRA_INVITATION, and keeps a line in it from the processes that this one starts.
func takeInvitation() string {
	value := os.Getenv(connect.InvitationEnv)
	if connect.IsInvitation(value) {
		_ = os.Setenv(connect.InvitationEnv, "withheld-"+lineID(value)) // the name and the value are valid
	}
	return value
}

// container is what a process without a user's home needs to join a region.
type container struct {
	dir    string
	line   *connect.Invitation // nil if the parent process has withheld it
	lineID string
}

// newContainer checks the value of $BIZRA_INVITATION, and makes the folder. userHome is where a user's home would be.
func newContainer(value, userHome string) (*container, error) {
	box := &container{}
	if err := box.readLine(value); err != nil {
		return nil, fmt.Errorf("%s: %w", connect.InvitationEnv, err)
	}

	chosen := os.Getenv(envOutbox)
	temporary := filepath.Join(os.TempDir(), fmt.Sprintf("bizra-agent-%d-%s", os.Geteuid(), box.lineID))
	dir, err := filepath.Abs(cmp.Or(chosen, temporary))
	if err != nil {
		return nil, err
	}
	box.dir = dir

	// The next start would take the folder for a user's home.
	if dir == userHome {
		return nil, fmt.Errorf("%s is the place of a user's home: choose another folder", envOutbox)
	}
	if err := os.MkdirAll(dir, homefile.DirMode); err != nil {
		return nil, fmt.Errorf("%w: set %s to a folder that this process can write", err, envOutbox)
	}

	// Every user can create files in the temporary folder, and could put weaker rules there.
	if chosen == "" && !isPrivate(dir) {
		return nil, fmt.Errorf("other users can change %s: delete it, or set %s to another folder", dir, envOutbox)
	}
	return box, settings.CheckStandalone(dir)
}

func (c *container) readLine(value string) (err error) {
	if match := withheld.FindStringSubmatch(value); match != nil {
		c.lineID = match[1]
		return nil
	}

	if c.line, err = connect.ReadInvitation(value); err != nil {
		return err
	}
	if !connect.IsInvitation(value) { // it names a file, which may get another line
		value = c.line.String()
	}
	c.lineID = lineID(value)
	return c.line.CheckRole(grant.Agent)
}

func isPrivate(dir string) bool {
	info, err := os.Lstat(dir)
	if err != nil {
		return false
	}
	stat, known := info.Sys().(*syscall.Stat_t)
	return known && int(stat.Uid) == os.Geteuid() && info.IsDir() && info.Mode().Perm() == homefile.DirMode
}

// join returns the container's agent and its governor. The caller must close the agent.
func (c *container) join(ctx context.Context) (*membership, *homedir.Home, error) {
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()

	agent, err := openMembership(ctx, filepath.Join(c.dir, "agent-"+c.lineID), c.line)
	if err != nil {
		return nil, nil, fmt.Errorf("join the region with %s: %w", connect.InvitationEnv, err)
	}

	home, err := homedir.OpenStandalone(ctx, c.dir, settings.Standalone{
		AgentID:  agent.Name,
		Key:      agent.Key,
		CallKey:  agent.CallKey,
		URL:      agent.url(),
		Client:   &http.Client{Transport: agent.conn},
		Region:   agent.Region,
		Document: agent.Document,
	})
	if err != nil {
		return nil, nil, errors.Join(err, agent.Close())
	}
	return agent, home, nil
}
