package connect

import (
	"context"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testhosts"
)

// fakeVoter is the only voter of a region, on an in-memory network. It responds to access requests with status.
type fakeVoter struct {
	invitation *Invitation
	document   *federation.Document
	status     atomic.Pointer[p2p.AccessStatus]

	clientKey  *pci.PrivateKey
	clientHost host.Host
}

// startFakeVoter must be called in a synctest bubble.
func startFakeVoter(t *testing.T, status p2p.AccessStatus) *fakeVoter {
	t.Helper()
	region := testhosts.InMemory(t, 1, 0)
	node := region.Nodes[0]
	document := region.Fed.Document
	voter := &fakeVoter{document: document, clientKey: fsmtest.Key("invitee")}
	voter.status.Store(&status)
	voter.clientHost = region.NewHost(t, voter.clientKey)
	voter.invitation = &Invitation{
		Role: grant.Reader, Federation: document.Name, Region: "a", Secret: [32]byte{1}, Document: document.Digest(),
		Addresses: []string{fmt.Sprint(node.Host.Addrs()[0], "/p2p/", node.ID())},
	}

	// A voter history whose only change is the first document, and its signed head, as package discover encodes them.
	changes := []map[int]any{{2: document.Canonical()}}
	documentSum, noDecisionSum := sha256.Sum256(document.Canonical()), sha256.Sum256(nil)
	digest := sha256.Sum256(append(documentSum[:], noDecisionSum[:]...))
	logKey := region.Fed.LogKeys["a"]
	signature := fsmtest.Sign(logKey, fmt.Appendf(nil, "bizra-voters/v1 a %x\n", sha256.Sum256(digest[:])))
	head := map[int]any{1: digest[:], 2: federation.Key(logKey.Public()), 3: signature[:]}

	manager := check.Must(p2p.NewPeerManager(node.Host, node.Access, p2p.PeerManagerConfig{
		Logger: slog.New(slog.DiscardHandler),
		Voters: func(int64, func(peer.ID) []string) ([]byte, error) {
			return p2p.Marshal(map[int]any{1: changes, 2: head})
		},
		AccessRequests: func(context.Context, p2p.AccessRequester) (p2p.AccessResponse, error) {
			return p2p.AccessResponse{Status: *voter.status.Load(), Region: "a", Document: document.Canonical()}, nil
		},
	}))
	t.Cleanup(func() { _ = manager.Close() })
	return voter
}

func (v *fakeVoter) redeem(ctx context.Context) (*Enrollment, error) {
	return Redeem(ctx, v.clientHost, v.invitation, grant.Invitee{Key: v.clientKey})
}

func TestRedeem_RejectsOtherFederation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		voter := startFakeVoter(t, p2p.AccessStatus{State: grant.Active, Accepted: true})
		_, err := voter.redeem(t.Context())
		check.NoError(t, err)

		voter.invitation.Federation = "other"
		if _, err := voter.redeem(t.Context()); !strings.Contains(fmt.Sprint(err), "is for federation other") {
			t.Errorf("got %v, want an error that names the invitation's federation", err)
		}
	})
}

func TestAwaitAccepted_WaitsOnlyWhilePending(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		voter := startFakeVoter(t, p2p.AccessStatus{State: grant.Pending})
		enrollment := check.Must(voter.redeem(t.Context()))
		await := func() error {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			return enrollment.AwaitAccepted(ctx)
		}
		check.ErrorIs(t, await(), context.DeadlineExceeded)

		voter.status.Store(&p2p.AccessStatus{State: grant.Revoked, Reason: grant.ReasonRevoked})
		check.ErrorIs(t, await(), ErrRefused)

		voter.status.Store(&p2p.AccessStatus{State: grant.Active, Accepted: true})
		check.NoError(t, await())
	})
}
