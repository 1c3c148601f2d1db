package settings

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
)

// A home without a user, such as the volume of a container, has no approver who signs its rules. It follows the
// signatures of the operators, from the document of its invitation on; see chain.go.

// Standalone is the only agent of a home without a user.
type Standalone struct {
	AgentID string
	CallKey []byte // shared by its instances; see [Settings.CallSalt]
	Key     *pci.PrivateKey
	URL     string       // of its region
	Client  *http.Client // reaches that URL

	Region   string
	Document *federation.Document // active when the agent joined
}

// CheckStandalone returns an error if a directory belongs to a user.
func CheckStandalone(dir string) error {
	for _, name := range []string{FileServiceLock, FileApprover, fileSigned} {
		if !homefile.IsMissing(filepath.Join(dir, name)) {
			return fmt.Errorf("%s is a user's bizra home directory or contains an approver key: "+
				"choose an empty directory", dir)
		}
	}
	return nil
}

// OpenStandalone opens a home that reaches its region as an agent. It refuses the home of a user, or of another region.
func OpenStandalone(dir string, agent Standalone) (*Home, error) {
	home, err := openHome(dir)
	if err != nil {
		return nil, err
	}
	if err := CheckStandalone(dir); err != nil {
		return nil, err
	}

	if home.IsProtected() || (home.IsStandalone() && home.Config.Nodes[0] != agent.URL) {
		return nil, fmt.Errorf("%s contains records for a different region: choose an empty directory", dir)
	}
	home.shared.regionClient = agent.Client
	home.shared.callKey = agent.CallKey
	home.shared.invitationRoot = &trustRoot{Region: agent.Region, Document: agent.Document.Canonical()}
	return home, nil
}

// IsStandalone reports whether the home has no user. Its [Config.Name] is then the whole id of its only agent.
func (s *Settings) IsStandalone() bool { return s.Config.Standalone && !s.IsProtected() }

// IsDisposable reports whether the home may vanish with all records that wait in it, as a container's home does. Its
// agent can change the configuration, so the invitation with which this process has opened the home counts too.
func (s *Settings) IsDisposable() bool { return s.shared.invitationRoot != nil || s.IsStandalone() }

// BelongsTo reports whether the home has the id and the key of an agent.
func (s *Settings) BelongsTo(agent Standalone) bool {
	key, err := pci.LoadKey(s.KeyPath(agent.AgentID))
	return err == nil && key.Public() == agent.Key.Public() && s.Config.Name == agent.AgentID
}

// AssignTo replaces the home's configuration with an agent's, and stores the agent's key. It keeps only
// [Config.Record], which can send more to the region than the constitution demands, but never less.
func (h *Home) AssignTo(agent Standalone) error {
	err := h.Configure(func(c *Config) {
		*c = Config{
			Nodes:      []string{agent.URL},
			Name:       agent.AgentID,
			Person:     agent.AgentID,
			Record:     c.Record,
			Standalone: true,
		}
	})
	if err != nil || h.BelongsTo(agent) {
		return err
	}

	path := h.KeyPath(agent.AgentID)
	if err := homefile.RemoveDurably(path); err != nil {
		return err
	}
	return homefile.CreateOnce(path, agent.Key.Save)
}

// Nodes returns the URLs by which this process reaches the region. A person who opens the volume of a container does
// not use the container's access, but $BIZRA_NODE, or else the service of `bizra up`.
func (s *Settings) Nodes() []string {
	if !s.IsStandalone() || s.shared.regionClient != nil {
		return s.Config.Nodes
	}

	// There is no fallback for an invalid value, which Open rejects. The records would go to the wrong region.
	if named := os.Getenv("BIZRA_NODE"); named != "" {
		return strings.Split(named, ",")
	}

	user, _ := os.UserHomeDir() // without it, no socket is found
	service := &url.URL{Scheme: "unix", Path: filepath.Join(string(filepath.Separator), user, ".bizra", fileNodeSocket)}
	return []string{service.String()}
}

// AwaitRules fetches the rules before a container's first call. If that fails, it accepts the rules from an earlier
// start. Without those it returns the error, because the invitation's document lacks the region's own layer.
func (s *Settings) AwaitRules(ctx context.Context) error {
	_, err := s.Refresh(ctx)
	if err != nil && s.LastRefresh().IsZero() {
		return err
	}
	return nil
}

// tokenFor returns $BIZRA_TOKEN if $BIZRA_NODE names exactly these nodes. Otherwise an agent could obtain the token by
// writing other addresses into a home.
func tokenFor(nodes []string) string {
	if os.Getenv("BIZRA_NODE") != strings.Join(nodes, ",") {
		return ""
	}
	return os.Getenv("BIZRA_TOKEN")
}
