package p2p

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/time/rate"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/test/kit/check"
)

func TestApplicationsAreLimited(t *testing.T) {
	fed, key := fsmtest.New(1, 1), fsmtest.Key("member")
	voter, member := newHost(t, fed.Nodes["a"][0]), newHost(t, key)
	var last Applicant
	inviter := func(_ context.Context, from Applicant) (Invitation, error) {
		last = from
		return ParseInvitation(invite(t, fed, "a", key))
	}
	access := newAccess(t, "a", fed.Document)
	newPeerManagerFor(t, voter, access, PeerManagerConfig{Inviter: inviter})
	connect(t, member, voter)
	joined := &Joined{Document: fed.Document, Region: "a", From: voter.ID()}
	if _, err := ApplyForInvitation(t.Context(), member, joined, make([]byte, JoinRequestBytesMax)); err == nil {
		t.Error("a request above the size limit was answered")
	}
	if _, err := ApplyForInvitation(t.Context(), member, joined, make([]byte, JoinRequestBytesMax-64)); err != nil {
		t.Errorf("a request below the size limit: %v", err)
	}

	synctest.Test(t, func(t *testing.T) {
		j := &joinServer{
			host:         voter,
			access:       access,
			inviter:      inviter,
			applications: rate.NewLimiter(applicationsPerSec, applicationsBurst),
		}

		answered := func() (n int) {
			for range 2 * applicationsBurst {
				if _, err := j.handle(t.Context(), member.ID(), &joinRequest{Region: "a", Apply: true}); err == nil {
					n++
				}
			}
			return n
		}

		first := answered()
		elapse(time.Second)
		if second := answered(); first != applicationsBurst || second != applicationsPerSec {
			t.Errorf("%d requests were answered at once, and %d a second later", first, second)
		}
	})
	if last.ID != member.ID() || !last.Loopback {
		t.Errorf("the inviter was asked for %+v", last)
	}
}

func TestApplyChecksTheAnswer(t *testing.T) {
	check.E2E(t)

	fed, key := fsmtest.New(2, 1), fsmtest.Key("member")
	forged := func(i *Invitation) { i.Federation = "other" }
	answers := map[string][]byte{
		"another node": invite(t, fed, "a", fsmtest.Key("other")), "another region": invite(t, fed, "b", key),
		"another federation": invite(t, fed, "a", key, forged), "an escape sequence": nil,
	}
	voter, member := newHost(t, fed.Nodes["a"][0]), newHost(t, key)
	newPeerManagerFor(t, voter, newAccess(t, "a", fed.Document), PeerManagerConfig{
		Inviter: func(_ context.Context, from Applicant) (Invitation, error) {
			if text := answers[string(from.Proof)]; text != nil {
				return ParseInvitation(text)
			}
			return Invitation{}, &Fault{Code: FaultInvitation, Detail: "\x1b[2Jjoined\n"}
		},
	})

	connect(t, member, voter)
	for name := range answers {
		_, err := ApplyForInvitation(t.Context(), member, &Joined{Document: fed.Document, Region: "a", From: voter.ID()}, []byte(name))
		if !errors.Is(err, ErrInvitation) || strings.ContainsAny(err.Error(), "\x1b\n") {
			t.Errorf("an answer with %s: %q", name, err)
		}
	}
}
