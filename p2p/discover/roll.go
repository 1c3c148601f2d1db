package discover

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/federation"
)

// keysMax limits the retired keys of one region, with its voters. A dishonest region can sign any number.
const keysMax = 4096

// roll is the result of all histories of one region that a node has verified. It is never changed.
type roll struct {
	Voters  map[string][]string `json:"voters"`  // addresses by node key
	Retired []string            `json:"retired"` // node keys, sorted

	// The region's generation and keys, by the node's document at that time.
	Generation int64 `json:"generation"`
	KeysSince  int64 `json:"keys_since"`

	RecoveredMicros int64 `json:"recovered_us,omitempty"` // when its last recovery was signed
}

// foundersOf returns the roll of a region whose voters have never changed.
func foundersOf(r *federation.Region) *roll {
	founders := &roll{Voters: map[string][]string{}, Generation: r.Generation, KeysSince: r.KeysSince()}
	for _, v := range r.Voters {
		founders.Voters[v.NodeKey.String()] = nil
	}
	return founders
}

// rollOf returns the result of one history. r is the region in the node's document.
func rollOf(h *history, r *federation.Region, hints []hint) *roll {
	result := &roll{Voters: map[string][]string{}, Generation: r.Generation, KeysSince: r.KeysSince()}
	if !h.recovered.IsZero() {
		result.RecoveredMicros = h.recovered.UnixMicro()
	}

	for key, votes := range h.votes {
		if votes {
			result.Voters[key.String()] = addressesOf(key, hints)
		} else {
			result.Retired = append(result.Retired, key.String())
		}
	}
	return result
}

func addressesOf(node federation.Key, hints []hint) (addresses []string) {
	for _, h := range hints {
		if !slices.Equal(h.Node, node[:]) {
			continue
		}
		for _, a := range h.Addresses {
			fits := len(a) <= federation.AddressBytesMax && len(addresses) < federation.AddressesMax
			if fits && !slices.Contains(addresses, a) {
				addresses = append(addresses, a)
			}
		}
	}
	return addresses
}

// merge adds the result of another history.
//
// Histories have no order that a node could trust, because a removed voter can sign one that leaves changes out. So
// both voters and removals add up, and an old history takes nothing back. Only new keys or a recovery begin anew: the
// former end what a thief has signed, and the latter may have lost changes.
func (r *roll) merge(other *roll) *roll {
	renewed := other.KeysSince > r.KeysSince || other.RecoveredMicros > r.RecoveredMicros
	if !renewed && (other.RecoveredMicros < r.RecoveredMicros || other.KeysSince < r.KeysSince) {
		return r
	}

	next := *other
	next.Retired = slices.Concat(r.Retired, other.Retired)
	slices.Sort(next.Retired)
	next.Retired = slices.Compact(next.Retired)
	if renewed {
		next.Retired = slices.DeleteFunc(next.Retired, other.votes)
		return &next
	}

	next.Voters = map[string][]string{}
	maps.Copy(next.Voters, r.Voters)
	maps.Copy(next.Voters, other.Voters)
	for _, key := range next.Retired {
		delete(next.Voters, key)
	}

	// The histories of one ledger never add up to too many voters, so one of them is forged. Refusing the later one
	// would let a forged history keep the true one out, with its removals.
	if len(next.Voters) > federation.VotersMax {
		maps.DeleteFunc(next.Voters, func(key string, _ []string) bool { return !other.votes(key) })
	}
	return &next
}

func (r *roll) votes(key string) bool {
	_, votes := r.Voters[key]
	return votes
}

// summary is equal for two rolls that have nothing to tell each other.
func (r *roll) summary() []byte {
	sum := sha256.Sum256(fmt.Append(nil, r.KeysSince, r.RecoveredMicros, slices.Sorted(maps.Keys(r.Voters))))
	return sum[:]
}

// forAccess converts the roll for the access rules.
func (r *roll) forAccess() (p2p.VoterChanges, error) {
	changes := p2p.VoterChanges{
		Generation: r.Generation,
		Recovered:  r.RecoveredMicros != 0,
		Voters:     map[peer.ID][]string{},
	}

	for _, text := range slices.AppendSeq(slices.Clone(r.Retired), maps.Keys(r.Voters)) {
		key, err := federation.ParseKey(text)
		if err != nil {
			return changes, err
		}

		if r.votes(text) {
			changes.Voters[p2p.PeerID(key)] = r.Voters[text]
		} else {
			changes.Retired = append(changes.Retired, p2p.PeerID(key))
		}
	}
	return changes, nil
}

// ReadChanges returns what the [Keeper] of a stopped node has stored in a file, by region.
func ReadChanges(path string) (map[string]p2p.VoterChanges, error) {
	rolls, err := readRolls(path)
	if err != nil {
		return nil, err
	}
	return changesOf(rolls)
}

func readRolls(path string) (map[string]roll, error) {
	text, err := os.ReadFile(path) //nolint:gosec // a file in the node's data directory
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	var rolls map[string]roll
	if err = json.Unmarshal(text, &rolls); err == nil {
		_, err = changesOf(rolls)
	}
	if err != nil {
		return nil, fmt.Errorf("%s is damaged: delete it and start the node with --join and a voter's address: %w",
			path, err)
	}
	return rolls, nil
}

func changesOf(rolls map[string]roll) (_ map[string]p2p.VoterChanges, err error) {
	changes := make(map[string]p2p.VoterChanges, len(rolls))
	for region, r := range rolls {
		if changes[region], err = r.forAccess(); err != nil {
			return nil, err
		}
	}
	return changes, nil
}
