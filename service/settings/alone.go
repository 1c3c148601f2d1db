package settings

import (
	"context"
	"encoding/hex"
	"fmt"
	"os"
	"strings"

	"github.com/bizra/bizra/fsm/federation"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/service/homefile"
)

// A home without a user, such as the volume of a container, has no approver who signs its rules. The digest of a
// federation document takes that part: the rules of that document apply beside the region's, and the stricter decision
// counts.

// OpenAlone opens a home for one agent, and replaces its configuration. The key stays in memory, so the volume does not
// get it.
func OpenAlone(dir string, nodes []string, pin, agentID string, key *pci.PrivateKey) (*Home, error) {
	home, err := Open(dir)
	if err != nil {
		return nil, err
	}
	if home.Protected() || !homefile.Missing(home.Path(FileServiceLock)) {
		return nil, fmt.Errorf("%s is a user's home, or has an approver's key: choose an empty folder", dir)
	}

	name, agent, _ := strings.Cut(agentID, ".")
	if name == "" || AgentName(agent) != agent {
		return nil, fmt.Errorf("the agent_id is %.40q: it must be two names of small letters, digits and '-', "+
			"such as shop.support-bot", agentID)
	}

	err = home.Configure(func(c *Config) { *c = Config{Nodes: nodes, Name: name, Person: name, Pin: pin} })
	if err != nil {
		return nil, err
	}

	home.shared.keys[agentID] = key
	return home, nil
}

// CheckPin returns nil if the home has the rules of the pinned document. If it does not have them yet, CheckPin asks
// the region.
func (s *Settings) CheckPin(ctx context.Context) error {
	if p, _ := s.Policy(); p != nil && p.Pinned != nil && p.Pinned.Document == s.Config.Pin {
		return nil
	}
	_, err := s.Refresh(ctx)
	return err
}

// pinned returns the rules of the pinned document, or nil. With an approver, the signed rules count instead.
func (s *Settings) pinned(ctx context.Context, region *client.Client) (*Policy, error) {
	if s.Config.Pin == "" || s.Protected() {
		return nil, nil //nolint:nilnil // there is no pin
	}

	text, err := region.DocumentText(ctx, s.Config.Pin)
	if err != nil {
		return nil, err
	}

	document, err := federation.Parse(text)
	if err != nil {
		return nil, fmt.Errorf("read the pinned document: %w", err)
	}
	if digest := document.Digest(); hex.EncodeToString(digest[:]) != s.Config.Pin {
		return nil, fmt.Errorf("the node sent the document %x, not %s: check its address", digest, s.Config.Pin)
	}

	policy := PolicyOf(&document.Constitution)
	policy.Document = s.Config.Pin
	return policy, nil
}

// tokenFor returns $BIZRA_TOKEN if it is for these nodes. An agent can write other addresses into a home, and must not
// get the token so.
func tokenFor(nodes []string) string {
	if os.Getenv("BIZRA_NODE") != strings.Join(nodes, ",") {
		return ""
	}
	return os.Getenv("BIZRA_TOKEN")
}
