package twins

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/fxamacker/cbor/v2"
	"github.com/libp2p/go-libp2p/core/peer"
	ma "github.com/multiformats/go-multiaddr"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/p2p/discover"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sim/internal/world"
)

// squattedName is the only address in the invitation of [runner.squat].
const squattedName = "/dns4/region.example/tcp/4420"

const invariantClients = "clients use only their region's voters"

func TestDiscovery_DNSSquattersDoNotMisleadClient(t *testing.T) {
	squat := func(r *runner) error { return r.squat("b") }
	runWithCustomSteps(t, 4, "initial:4 @squat rekey:b catchup wait:10 @squat", customSteps{"@squat": squat})
}

// squat lets the liars take over DNS records of an honest region. A client then arrives with an invitation from the
// region's first day, whose voter is gone. It must find nobody while the name leads only to the liars, and a true voter
// once the name also leads to one.
func (r *runner) squat(region string) error {
	if !slices.Contains(r.honestRegions(), region) || r.hasOutage() {
		return nil
	}

	voter := r.world.Leader(region)
	if voter == nil {
		return nil
	}

	var first *federation.Document
	err := voter.Read(func(v *fsm.View) (err error) {
		first, err = v.Documents().At(0)
		return err
	})
	if err != nil {
		return err
	}

	relay, stop, err := r.relayHistory(voter)
	if err != nil {
		return err
	}
	defer stop()

	squatters := []peer.ID{relay}
	for _, liar := range r.copies[0].Voters {
		squatters = append(squatters, liar.ID)
	}

	// The relay's hints may lead to a true voter, so only a squatter is a violation here.
	found, _ := r.findByName(first, region, squatters)
	if slices.Contains(squatters, found) {
		r.checks.reportViolation(invariantClients, "a client of %s uses %v, which has taken its address", region, found)
	}

	found, err = r.findByName(first, region, append(squatters, voter.ID))
	if !slices.ContainsFunc(r.world.Voters(region), func(n *world.Node) bool { return n.ID == found }) {
		r.checks.reportViolation(invariantClients, "a client of %s uses %q instead of a voter: %v", region, found, err)
	}
	return nil
}

// relayHistory starts a stranger that repeats the genuine history of a voter.
func (r *runner) relayHistory(voter *world.Node) (_ peer.ID, stop func(), err error) {
	document := voter.Running().Document()
	access := p2p.NewAccess(p2p.AccessConfig{
		Region: voter.Region,
		Client: func(peer.ID) bool { return true }, // it responds to everybody
		Logger: r.world.Config.Logger,
	})
	if err := access.SetDocument(document); err != nil {
		return "", nil, err
	}

	h, err := r.world.Net.NewHost(p2p.HostKey(fsmtest.Key("squatter")))
	if err != nil {
		return "", nil, err
	}

	peers, err := p2p.NewPeerManager(h, access, p2p.PeerManagerConfig{
		Alone:  true,
		Logger: r.world.Config.Logger,
		Voters: func(from int64, _ func(peer.ID) []string) ([]byte, error) {
			var genuine cbor.RawMessage
			err := p2p.FetchVoters(r.ctx, h, voter.ID, p2p.KnownFrom(document, voter.Region), from, &genuine)
			if from >= 0 && len(genuine) > 0 { // a page, which a client requests only after a signed head
				r.markReached("a client read a Byzantine region's copy of the history")
			}
			return genuine, err
		},
	})
	if err != nil {
		return "", nil, errors.Join(err, h.Close())
	}
	return h.ID(), func() { _ = errors.Join(peers.Close(), h.Close()) }, nil
}

// findByName returns the voter that a new client uses if its region's DNS name leads to some nodes.
func (r *runner) findByName(pinned *federation.Document, region string, listeners []peer.ID) (peer.ID, error) {
	h, err := r.world.Net.NewHost(p2p.HostKey(fsmtest.Key("client of a squatted name")))
	if err != nil {
		return "", err
	}
	defer h.Close()

	ctx, cancel := context.WithTimeout(r.ctx, progressTimeout)
	defer cancel()

	r.world.Net.Route(squattedName, listeners...)
	gone := peer.AddrInfo{
		ID:    p2p.PeerID(fsmtest.Key("replaced voter").Public()),
		Addrs: []ma.Multiaddr{ma.StringCast(squattedName)},
	}
	pin := discover.Pin{Document: pinned.Digest()}
	return discover.NewPinnedFinder(h, pin, region, []peer.AddrInfo{gone}).Voter(ctx)
}
