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

// voterKeysMax limits the current and retired keys of one region, because a Byzantine region can sign any number of
// changes.
const voterKeysMax = 4096

// voterSet is the merged result of all histories that a node has verified for one region. It is immutable.
type voterSet struct {
	Voters  map[string][]string `json:"voters"`  // addresses by node key
	Retired []string            `json:"retired"` // node keys, sorted

	// The region's generation and the version of its keys, from the node's document at the time of verification.
	Generation int64 `json:"generation"`
	KeysSince  int64 `json:"keys_since"`

	RecoveredMicros int64 `json:"recovered_us,omitempty"` // when its last recovery was signed
}

// bootstrapVoterSet returns the voter set of a region whose voters have never changed: the initial voters that the
// federation document lists.
func bootstrapVoterSet(r *federation.Region) *voterSet {
	set := &voterSet{Voters: map[string][]string{}, Generation: r.Generation, KeysSince: r.KeysSince()}
	for _, v := range r.Voters {
		set.Voters[v.NodeKey.String()] = nil
	}
	return set
}

// voterSetOf returns the current and removed voters that result from one verified voter history, with their addresses
// from hints. r is the region in the node's federation document.
func voterSetOf(h *history, r *federation.Region, hints []addressHint) *voterSet {
	result := &voterSet{Voters: map[string][]string{}, Generation: r.Generation, KeysSince: r.KeysSince()}
	if !h.recoveredAt.IsZero() {
		result.RecoveredMicros = h.recoveredAt.UnixMicro()
	}

	for key, isVoter := range h.voters {
		if isVoter {
			result.Voters[key.String()] = hintedAddresses(key, hints)
		} else {
			result.Retired = append(result.Retired, key.String())
		}
	}
	return result
}

// hintedAddresses returns the distinct addresses that a peer's hints list for a node, within the limits on their number
// and length.
func hintedAddresses(node federation.Key, hints []addressHint) (addresses []string) {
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

// merge returns the voter set that results from adding other, the result of another verified voter history, to s.
//
// A node cannot tell which of two histories is later, because a removed voter still has the region's key, and can sign
// one that omits changes. So it takes the union of both the voters and the removals (Retired), and an old history
// undoes nothing. Only a rotation of the region's keys (a higher KeysSince) or a later disaster recovery replaces the
// voters: new keys invalidate what was signed with stolen ones, and a recovery may have lost changes.
func (s *voterSet) merge(other *voterSet) *voterSet {
	supersedes := other.KeysSince > s.KeysSince || other.RecoveredMicros > s.RecoveredMicros

	// Ignore a history from before the known recovery or key rotation.
	if !supersedes && (other.RecoveredMicros < s.RecoveredMicros || other.KeysSince < s.KeysSince) {
		return s
	}

	next := *other
	next.Retired = slices.Concat(s.Retired, other.Retired)
	slices.Sort(next.Retired)
	next.Retired = slices.Compact(next.Retired)
	if supersedes {
		next.Retired = slices.DeleteFunc(next.Retired, other.hasVoter)
		return &next
	}

	next.Voters = map[string][]string{}
	maps.Copy(next.Voters, s.Voters)
	maps.Copy(next.Voters, other.Voters)
	for _, key := range next.Retired {
		delete(next.Voters, key)
	}

	// Genuine histories of one ledger never add up to too many voters, so one of them is forged. Prefer the later
	// arrival: otherwise a forged history could block the true one, along with its removals.
	if len(next.Voters) > federation.VotersMax {
		maps.DeleteFunc(next.Voters, func(key string, _ []string) bool { return !other.hasVoter(key) })
	}
	return &next
}

func (s *voterSet) hasVoter(key string) bool {
	_, ok := s.Voters[key]
	return ok
}

// summary returns a digest of the voters, the version of the region's keys and the time of its last disaster recovery.
// Nodes with equal summaries need not exchange their voter histories.
func (s *voterSet) summary() []byte {
	sum := sha256.Sum256(fmt.Append(nil, s.KeysSince, s.RecoveredMicros, slices.Sorted(maps.Keys(s.Voters))))
	return sum[:]
}

// toVoterChanges converts the voter set to the form that [p2p.Access] uses. It fails if a key is malformed.
func (s *voterSet) toVoterChanges() (p2p.VoterChanges, error) {
	changes := p2p.VoterChanges{
		Generation: s.Generation,
		Recovered:  s.RecoveredMicros != 0,
		Voters:     map[peer.ID][]string{},
	}

	for _, hexKey := range slices.AppendSeq(slices.Clone(s.Retired), maps.Keys(s.Voters)) {
		key, err := federation.ParseKey(hexKey)
		if err != nil {
			return changes, err
		}

		if s.hasVoter(hexKey) {
			changes.Voters[p2p.PeerID(key)] = s.Voters[hexKey]
		} else {
			changes.Retired = append(changes.Retired, p2p.PeerID(key))
		}
	}
	return changes, nil
}

// ReadChanges returns the voter changes that a stopped node's [VoterTracker] has stored in a file, by region.
func ReadChanges(path string) (map[string]p2p.VoterChanges, error) {
	voterSets, err := readVoterSets(path)
	if err != nil {
		return nil, err
	}
	return voterChangesByRegion(voterSets)
}

// readVoterSets reads and validates the stored voter sets, by region. A missing file means that there are none.
func readVoterSets(path string) (map[string]voterSet, error) {
	data, err := os.ReadFile(path) //nolint:gosec // a file in the node's data directory
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	var voterSets map[string]voterSet
	if err = json.Unmarshal(data, &voterSets); err == nil {
		_, err = voterChangesByRegion(voterSets)
	}
	if err != nil {
		return nil, fmt.Errorf("%s %w (%w): delete it and start the node, which rebuilds it. Unless the node is "+
			"its region's only voter, add --join and a voter's address", path, ErrDamaged, err)
	}
	return voterSets, nil
}

func voterChangesByRegion(voterSets map[string]voterSet) (_ map[string]p2p.VoterChanges, err error) {
	changes := make(map[string]p2p.VoterChanges, len(voterSets))
	for region, set := range voterSets {
		if changes[region], err = set.toVoterChanges(); err != nil {
			return nil, err
		}
	}
	return changes, nil
}
