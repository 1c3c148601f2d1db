// Package service connects a user's machine with the region of a team. It keeps the file that names the region, and
// forwards the user's HTTP requests to a voter over libp2p.
//
// It believes only nodes that the region's operators have made voters. The machine does not vote, and keeps no copy of
// the ledger. Package install moves the records when a user joins or leaves.
package service

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/userdir"
	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/p2p/discover"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/connect"
)

// fileVoters has what the service has learned about the voters of the region.
const fileVoters = "team-voters.json"

const (
	fileVersion  = 1
	addressesMax = 8 // that the user has named
)

// Team is the region that a user has joined.
type Team struct {
	Version   int             `json:"version"`
	Addresses []string        `json:"addresses"` // of nodes, with /p2p/ID
	Region    string          `json:"region"`
	Document  json.RawMessage `json:"document"` // federation document at the time of joining

	// Invitation identifies the line that was used, and is no secret. It is empty if the machine has joined a region
	// with open registration by its address.
	Invitation string `json:"invitation,omitempty"`
	OwnName    string `json:"own_name,omitempty"` // of this machine in its own region
	Approver   string `json:"approver,omitempty"` // public key that the region has been offered

	Parsed *federation.Document `json:"-"`
}

// ReadTeam returns the region that a user has joined, or nil.
func ReadTeam(dir userdir.Dir) (*Team, error) {
	text, err := os.ReadFile(dir.Path(settings.FileTeam))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil //nolint:nilnil // the user has joined no region
	}
	if err != nil {
		return nil, fmt.Errorf("read the region that you joined: %w", err)
	}

	t, err := parse(text)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w: `bizra up --no-team` goes back to a region of this machine",
			dir.Path(settings.FileTeam), err)
	}
	return t, nil
}

func parse(data []byte) (*Team, error) {
	var t Team
	if err := json.Unmarshal(data, &t); err != nil {
		return nil, err
	}
	if t.Version != fileVersion {
		return nil, fmt.Errorf("it has version %d, this program knows version %d", t.Version, fileVersion)
	}

	var err error
	if t.Parsed, err = federation.Parse(t.Document); err != nil {
		return nil, err
	}
	if _, ok := t.Parsed.Region(t.Region); !ok {
		return nil, fmt.Errorf("the federation document has no region %.80q", t.Region)
	}

	_, err = t.nodes()
	return &t, err
}

// Title returns the names of the region and its federation.
func (t *Team) Title() string { return t.Region + " of " + t.Parsed.Name }

// KeyName returns the name of the folder with the agents' keys for this region.
func (t *Team) KeyName() string {
	return strings.TrimSuffix(t.Parsed.Name+"."+t.Region+"."+t.Invitation, ".")
}

// nodes returns the addresses from joining, then those of the document's voters.
func (t *Team) nodes() ([]peer.AddrInfo, error) {
	addresses := slices.Clone(t.Addresses)
	if r, ok := t.Parsed.Region(t.Region); ok {
		for _, v := range r.Voters {
			id := p2p.PeerID(v.NodeKey)
			for _, a := range v.Addresses {
				addresses = append(addresses, a+"/p2p/"+id.String())
			}
		}
	}
	return p2p.ParseAddresses("", addresses)
}

// CheckTeamSigned returns an error if the user has not signed where the records go.
func CheckTeamSigned(dir userdir.Dir) error {
	g, err := settings.Open(string(dir))
	changesTeam := func(c settings.Change) bool { return c.Setting == settings.SettingTeam }
	if err == nil && slices.ContainsFunc(g.Unsigned(nil), changesTeam) {
		return fmt.Errorf("%s was changed without your signature, so the records wait: "+
			"undo that, or accept it with `bizra hook sign`", format.Tilde(dir.Path(settings.FileTeam)))
	}
	return err
}

// Save stores the team.
func (t *Team) Save(dir userdir.Dir) error {
	text, err := json.MarshalIndent(t, "", "  ")
	if err != nil {
		return err
	}
	return durable.Swap(dir.Path(settings.FileTeam), append(text, '\n'), userdir.FileMode, true)
}

// Prefer makes an address the first of those that the user has named.
func (t *Team) Prefer(address string) {
	t.Addresses = append([]string{address}, slices.DeleteFunc(t.Addresses, func(a string) bool {
		return a == address
	})...)
	t.Addresses = t.Addresses[:min(len(t.Addresses), addressesMax)]
}

// key returns the key of this machine in the team, and creates it if there is none.
func (t *Team) key(dir userdir.Dir) (*pci.PrivateKey, error) {
	key, err := settings.LoadOrMakeKey(dir.Path(settings.TeamKeyFile(t.Invitation)))
	if err != nil {
		return nil, fmt.Errorf("get the key of this machine: %w", err)
	}
	return key, nil
}

// KnownVoters returns what is known about the voters. Without it, the service begins with the addresses that the user
// has named.
func KnownVoters(dir userdir.Dir) []byte {
	state, _ := os.ReadFile(dir.Path(fileVoters))
	return state
}

// SaveVoters stores the result of [Team.Meet].
func SaveVoters(dir userdir.Dir, state []byte) error {
	return durable.Swap(dir.Path(fileVoters), state, userdir.FileMode, true)
}

func (t *Team) finder(h host.Host, state []byte) *discover.Finder {
	nodes, _ := t.nodes() // parse or Ask has checked the addresses
	return discover.NewFinder(h, t.Parsed, t.Region, nodes, state)
}

// Ask reads the federation document from a node.
func Ask(ctx context.Context, address, version string) (*Team, error) {
	h, err := connect.NewHost(nil, version)
	if err != nil {
		return nil, err
	}
	defer h.Close()

	joined, err := p2p.Join(ctx, h, p2p.JoinConfig{Addresses: []string{address}, Once: true})
	if err != nil {
		return nil, fmt.Errorf("nothing changed: %w: check that the node runs and that its port is open; "+
			"`bizra status` there shows its address", err)
	}

	return &Team{
		Version:   fileVersion,
		Addresses: []string{address},
		Region:    joined.Region,
		Document:  joined.Document.Canonical(),
		Parsed:    joined.Document,
	}, nil
}

// Meet checks that the node at an address is a voter of the team's region, or leads to one. It returns state with what
// it has learned.
func (t *Team) Meet(ctx context.Context, address string, state []byte, version string) ([]byte, error) {
	to, err := p2p.ParseAddress(address)
	if err != nil {
		return nil, err
	}

	h, err := connect.NewHost(nil, version)
	if err != nil {
		return nil, err
	}
	defer h.Close()

	voters := t.finder(h, state)
	if err := voters.Meet(ctx, to); err != nil {
		return nil, fmt.Errorf("nothing changed: that address leads to no voter of region %s: %w", t.Title(), err)
	}
	return voters.State(), nil
}
