package connect

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/p2p/discover"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/sdk/go/client"
)

const (
	profileVersion  = 2
	profileBytesMax = 4 << 20
	fileMode        = 0o600
)

// Profile holds a client's credentials for one region: its key, its trusted federation document, the voters it has
// verified, and its lease.
//
// A profile saved as NAME.json stores its voters in NAME-voters.json, which connections keep up to date. Multiple
// processes may use these files concurrently. The files contain neither the key nor the invitation; store those as
// secrets and set them again after [LoadProfile].
type Profile struct {
	// Key is the client's identity.
	Key *pci.PrivateKey `json:"-"`
	// Invitation, if non-nil, lets a connection rejoin after the lease has expired.
	Invitation *Invitation `json:"-"`
	// Document is the federation document from which the client verifies all voters and later documents.
	Document *federation.Document `json:"-"`

	Region       string     `json:"region"`
	Name         string     `json:"name,omitempty"` // name in the ledger; for an agent, its agent_id
	Role         grant.Role `json:"role,omitempty"`
	InvitationID string     `json:"invitation,omitempty"` // see [Invitation.ID]
	Addresses    []string   `json:"addresses,omitempty"`  // multiaddrs to try besides those in the document
	Leased       bool       `json:"leased,omitempty"`     // access expires unless a connection renews it

	// CallKey is a secret shared by all instances of an agent and used to derive call IDs. It grants no access.
	CallKey []byte `json:"call_key,omitempty"`
	// Annotations belong to the program that owns the profile. This package only stores them.
	Annotations map[string]string `json:"annotations,omitempty"`

	path   string // of the file; "" if the profile exists only in memory
	voters []byte // a state of discover.Finder that is not saved yet
}

// profileFile is the format of a saved profile.
type profileFile struct {
	Version int `json:"version"`
	*Profile
	Document json.RawMessage `json:"document"`
}

// LoadProfile reads a file written by [Profile.Save]. The error matches [os.ErrNotExist] if the file does not exist.
func LoadProfile(path string) (*Profile, error) {
	text, err := readProfile(path)
	if err != nil {
		return nil, err
	}

	profile, err := parseProfile(text)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", path, err)
	}

	profile.path = path
	return profile, nil
}

// readProfile reads only a regular file of a plausible size, because reading a pipe would block.
func readProfile(path string) ([]byte, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() || info.Size() > profileBytesMax {
		return nil, fmt.Errorf("%s must be a regular file of at most %d bytes", path, profileBytesMax)
	}
	return os.ReadFile(path) //nolint:gosec // the caller has named it
}

func parseProfile(text []byte) (_ *Profile, err error) {
	profile := &Profile{}
	file := profileFile{Profile: profile}
	if err := json.Unmarshal(text, &file); err != nil {
		return nil, err
	}
	if file.Version != profileVersion {
		return nil, fmt.Errorf("unsupported version %d: this binary supports version %d", file.Version, profileVersion)
	}

	if profile.Document, err = federation.Parse(file.Document); err != nil {
		return nil, err
	}
	if _, ok := profile.Document.Region(profile.Region); !ok {
		return nil, fmt.Errorf("region %.80q not found in the federation document", profile.Region)
	}
	if _, err := profile.seedNodes(); err != nil {
		return nil, err
	}
	return profile, nil
}

// Save writes the profile atomically and durably, accessible only to the current user. Afterward, connections save the
// voters they discover alongside it.
func (p *Profile) Save(path string) error {
	text, err := json.MarshalIndent(profileFile{profileVersion, p, p.Document.Canonical()}, "", "  ")
	if err != nil {
		return err
	}

	// The voters come first, so that a profile exists only with them. Otherwise it could trust a removed voter.
	if p.voters != nil {
		if err := durable.Swap(votersPath(path), p.voters, fileMode, true); err != nil {
			return err
		}
	}
	if err := durable.Swap(path, append(text, '\n'), fileMode, true); err != nil {
		return err
	}

	p.path = path
	p.voters = nil
	return nil
}

// Sender returns a sender that signs proofs as the profile's agent.
func (p *Profile) Sender() client.Sender { return client.Sender{Key: p.Key, AgentID: p.Name} }

// Rediscover locates the region through the profile's first address, for example after all known voters have been
// replaced. That node must be, or lead to, a voter authorized by the region's operators. Because the user vouches for
// it, it may present a new log key, as it would after a restore. Call [Profile.Save] to persist the voters.
//
// If the profile has a key, the voter must also confirm its access, and Rediscover sets Name.
//
// Rediscover returns the latest federation document signed by the region's operators; the caller decides whether to
// trust it. The error is a [*NoVoterError] if there is no such voter, or a [*RefusedError].
func (p *Profile) Rediscover(ctx context.Context, opts Options) (*federation.Document, error) {
	nodes, err := p.seedNodes()
	if err != nil {
		return nil, err
	}
	h, closeHost, err := opts.openHost(p.Key)
	if err != nil {
		return nil, err
	}
	defer closeHost() //nolint:errcheck // it has only read

	finder := discover.NewFinder(h, p.Document, p.Region, nodes, p.knownVoters())
	if len(p.Addresses) > 0 {
		first, _ := p2p.ParseAddress(p.Addresses[0]) // seedNodes has checked it
		err = finder.Meet(ctx, first)
	} else {
		_, err = finder.Voter(ctx)
	}
	if err != nil {
		return nil, &NoVoterError{err}
	}

	if p.Key != nil {
		status, err := fetchAccessStatus(ctx, h, finder)
		if err != nil {
			return nil, err
		}
		if status.State != grant.Active && status.State != grant.Lapsed {
			return nil, newRefusedError(status.Reason)
		}
		p.Name = status.Name
	}

	p.voters = finder.State()
	return finder.SignedDocument(), nil
}

// seedNodes returns the profile's addresses, then those of the document's voters.
func (p *Profile) seedNodes() ([]peer.AddrInfo, error) {
	addresses := slices.Clone(p.Addresses)
	if region, ok := p.Document.Region(p.Region); ok {
		for _, voter := range region.Voters {
			for _, address := range voter.Addresses {
				addresses = append(addresses, address+"/p2p/"+p2p.PeerID(voter.NodeKey).String())
			}
		}
	}
	return p2p.ParseAddresses("", addresses)
}

func votersPath(profilePath string) string {
	return strings.TrimSuffix(profilePath, ".json") + "-voters.json"
}

// knownVoters returns the state with which a finder begins. The finder verifies it again.
func (p *Profile) knownVoters() []byte {
	if p.voters != nil || p.path == "" {
		return p.voters
	}

	state, _ := os.ReadFile(votersPath(p.path)) // without it, the finder begins with the addresses
	return state
}

// newVoterSaver returns the function that saves a finder's state next to the profile. loaded is the state with which
// the finder started.
func (p *Profile) newVoterSaver(loaded []byte) func(state []byte) error {
	if p.path == "" {
		return func([]byte) error { return nil }
	}

	path := votersPath(p.path)
	lockPath := strings.TrimSuffix(path, ".json") + ".lock"
	return func(state []byte) error {
		lock, err := durable.LockAs(context.Background(), lockPath, durable.Exclusive, durable.LockPoll)
		if err != nil {
			return err
		}
		defer lock.Close()

		// Another process may have saved a removal that this one has not seen.
		stored, _ := os.ReadFile(path) //nolint:gosec // beside the profile
		if !bytes.Equal(stored, loaded) && !discover.Covers(state, stored) {
			return nil
		}

		loaded = state
		return durable.Swap(path, state, fileMode, true)
	}
}
