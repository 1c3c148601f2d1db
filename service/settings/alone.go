package settings

import (
	"context"
	"encoding/hex"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"

	"github.com/bizra/bizra/fsm/federation"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/service/homefile"
)

// A home without a user, such as the volume of a container, has no approver who signs its rules. The digest of a
// federation document takes that part: the rules of that document apply beside the region's, and the stricter decision
// counts.

// Alone is the only agent of a home without a user.
type Alone struct {
	AgentID string
	Key     *pci.PrivateKey
	URL     string       // of its region
	Client  *http.Client // reaches that URL
	Pin     string       // see [Config.Pin]
}

// CheckAlone returns an error if a folder belongs to a user.
func CheckAlone(dir string) error {
	for _, name := range []string{FileServiceLock, FileApprover, fileSigned} {
		if !homefile.Missing(filepath.Join(dir, name)) {
			return fmt.Errorf("%s is a user's home, or has an approver's key: choose an empty folder", dir)
		}
	}
	return nil
}

// OpenAlone opens a home that reaches its region as an agent. It refuses the home of a user, or of another region.
func OpenAlone(dir string, agent Alone) (*Home, error) {
	home, err := Open(dir)
	if err != nil {
		return nil, err
	}
	if err := CheckAlone(dir); err != nil {
		return nil, err
	}

	if home.Protected() || (home.IsAlone() && home.Config.Nodes[0] != agent.URL) {
		return nil, fmt.Errorf("%s has the records of another region: choose an empty folder", dir)
	}
	home.shared.region = agent.Client
	return home, nil
}

// IsAlone reports whether the home has no user. Its [Config.Name] is then the whole id of its only agent.
func (s *Settings) IsAlone() bool { return s.Config.Pin != "" && !s.Protected() }

// BelongsTo reports whether the home has the id and the key of an agent.
func (s *Settings) BelongsTo(agent Alone) bool {
	key, err := pci.LoadKey(s.KeyPath(agent.AgentID))
	return err == nil && key.Public() == agent.Key.Public() && s.Config.Name == agent.AgentID
}

// GiveTo replaces the configuration of the home by that of an agent, and stores the agent's key.
func (h *Home) GiveTo(agent Alone) error {
	err := h.Configure(func(c *Config) {
		*c = Config{Nodes: []string{agent.URL}, Name: agent.AgentID, Person: agent.AgentID, Pin: agent.Pin}
	})
	if err != nil || h.BelongsTo(agent) {
		return err
	}

	path := h.KeyPath(agent.AgentID)
	if err := homefile.RemoveDurably(path); err != nil {
		return err
	}
	return homefile.Once(path, agent.Key.Save)
}

// Nodes returns the URLs by which this process reaches the region. A person who opens the volume of a container does
// not use the container's access, but $BIZRA_NODE, or else the service of `bizra up`.
func (s *Settings) Nodes() []string {
	if !s.IsAlone() || s.shared.region != nil {
		return s.Config.Nodes
	}

	user, _ := os.UserHomeDir() // without it, no socket answers
	service := &url.URL{Scheme: "unix", Path: filepath.Join(string(filepath.Separator), user, ".bizra", "node.sock")}
	named := strings.Split(os.Getenv("BIZRA_NODE"), ",")
	if _, err := client.New(client.Config{URLs: named}); err != nil {
		return []string{service.String()}
	}
	return named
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
	if !s.IsAlone() {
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
