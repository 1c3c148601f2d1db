package settings

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"github.com/bizra/bizra/agent/homefile"
	"github.com/bizra/bizra/agent/internal/redact"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/grant"
)

// AgentName returns the form of an agent's name in agent_ids and in the log.
func AgentName(agent string) string {
	name := cmp.Or(PlainName(agent), "agent")

	// The ID is in every envelope, so the region would refuse them all if the name looked like a credential.
	if redact.NodeRefuses(name) {
		return "agent-" + homefile.KeyOf(name)[:8]
	}
	return name
}

// AgentID returns the agent_id for an agent's name, such as "ada-workstation.claude-code".
func (s *Settings) AgentID(agent string) string {
	if s.IsStandalone() {
		return s.Config.Name
	}
	return s.AgentPrefix() + AgentName(agent)
}

// AgentPrefix returns the prefix of the IDs of this home's agents.
func (s *Settings) AgentPrefix() string {
	if s.IsStandalone() {
		return s.Config.Name
	}
	return grant.AgentPrefix(s.Config.Name)
}

// KeyPath returns the path of an agent's key.
func (s *Settings) KeyPath(agentID string) string { return s.Path(DirKeys, agentID+".key") }

// Keys returns the keys of this machine's agents that can be read.
func (s *Settings) Keys() (keys []pci.Signer) {
	files, _ := os.ReadDir(s.Path(DirKeys)) // there is no directory before the first key
	for _, f := range files {
		if key, err := pci.LoadKey(s.Path(DirKeys, f.Name())); err == nil {
			keys = append(keys, key)
		}
	}
	return keys
}

// Key returns the key of an agent, and creates it if there is none. It checks the file each time, because the user
// may replace a revoked key while the service runs.
func (s *Settings) Key(agentID string) (*pci.PrivateKey, error) {
	key, err := s.shared.keys.Get(s.KeyPath(agentID), LoadOrMakeKey)
	if err != nil {
		return nil, fmt.Errorf("failed to load the key for %s: %w", agentID, err)
	}
	return key, nil
}

// agentsMax limits the keys that [Settings.AddAgent] creates. Each is a file here, and an agent in the region.
const agentsMax = 100

// AddAgent makes sure that an agent's name has a key. An integration calls it if programs choose their own names.
func (s *Settings) AddAgent(agent string) error {
	id := s.AgentID(agent)
	s.shared.keysMu.Lock()
	defer s.shared.keysMu.Unlock()

	path := s.KeyPath(id)
	if !homefile.IsMissing(path) {
		return nil
	}
	if n := len(s.Glob(DirKeys, "*.key")); n >= agentsMax {
		return fmt.Errorf("%s has reached the limit of %d agent keys: name agents after the application, "+
			"not after a run or a user", s.Path(DirKeys), n)
	}

	_, err := createKey(path)
	return err
}

// LoadOrMakeKey returns the key in a file, which it creates if there is none. Processes that race get the same key.
func LoadOrMakeKey(path string) (*pci.PrivateKey, error) {
	key, err := pci.LoadKey(path)
	if errors.Is(err, fs.ErrNotExist) {
		return createKey(path)
	}
	return key, err
}

// createKey creates a key file, unless another process was faster, and returns the key in the file.
func createKey(path string) (*pci.PrivateKey, error) {
	key, err := pci.GenerateKey()
	if err != nil {
		return nil, err
	}
	if err := homefile.CreateOnce(path, key.Save); err != nil {
		return nil, err
	}
	return pci.LoadKey(path)
}

// AgentIDOnMachine returns the ID that an agent has after its machine is renamed to name.
func AgentIDOnMachine(agentID, name string) string {
	_, agent, hasPrefix := strings.Cut(agentID, ".")
	if !hasPrefix { // it is the only agent of a container
		return name
	}
	return name + "." + agent
}

// SwitchKeys switches the agents' keys between two regions. It saves the active keys under the name from, and activates
// those that were saved under the name to, if any.
func (s *Settings) SwitchKeys(from, to string) error {
	activeDir := s.Path(DirKeys)
	for _, name := range []string{from, to} {
		if name == "" || strings.ContainsAny(name, "/\x00") {
			return fmt.Errorf("invalid region name %q", name)
		}
	}

	if err := os.Rename(activeDir, activeDir+"-"+from); err != nil {
		return err
	}

	err := os.Rename(activeDir+"-"+to, activeDir)
	if errors.Is(err, fs.ErrNotExist) {
		err = os.Mkdir(activeDir, homefile.DirMode)
	}
	return errors.Join(err, durable.SyncDirs(s.Dir))
}

// TeamInvitation returns the id of the invitation with which this machine has joined its team, or "".
func (s *Settings) TeamInvitation() string {
	var team struct{ Invitation string }
	_, _ = homefile.ReadJSON(s.Path(FileTeam), &team) // with a damaged file, the service does not start
	return team.Invitation
}

// TeamKeyFile returns the name of the file with this machine's key in a team. Each invitation gets a key of its own,
// because a revoked key never counts again.
func TeamKeyFile(invitationID string) string { return PlainName("team-"+invitationID) + ".key" }
