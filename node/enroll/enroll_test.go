package enroll

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/bizra/bizra/consensus/submit"
	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/action"
	"github.com/bizra/bizra/fsm/federation"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/home"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/test/kit/testregion"
)

// region is a [Node] that is only a state machine.
type region struct {
	*testregion.Region
	submitted int
}

func (r *region) Read(fn func(*fsm.View) error) error { return fn(r.View()) }

func (r *region) ReadCurrent(_ context.Context, fn func(*fsm.View) error) error { return r.Read(fn) }

func (r *region) Submit(_ context.Context, raw [][]byte) ([]submit.Decided, error) {
	r.submitted++
	env, err := pci.Decode(raw[0])
	if err != nil {
		return nil, err
	}
	return []submit.Decided{{Receipt: r.Region.Submit(env)[0]}}, nil
}

// newInviter returns the inviter of a region with open registration, which knows the token "token".
func newInviter(t testing.TB) (*Inviter, *region) {
	fed := fsmtest.New(1, 1, fsmtest.Open)
	r := &region{Region: testregion.New(t, fed, "a")}
	r.Accept(fed.Operator("a", r.Now).Sign(action.MemberInvite, map[string]any{
		"region": "a", "token": fmt.Sprintf("%x", fsmtest.Key("token").Public()),
		"digest": fmt.Sprintf("%x", fed.Document.Digest()), "until": time.Now().Add(MembershipDefault).UnixMilli(),
	}, ""))
	return &Inviter{Node: r, Region: "a", Log: slog.New(slog.DiscardHandler)}, r
}

// applicant returns a node of this machine with a token, or without one if token is "".
func (r *region) applicant(t testing.TB, node, token string) p2p.Applicant {
	from := p2p.Applicant{ID: p2p.PeerID(fsmtest.Key(node).Public()), Loopback: true}
	if token == "" {
		return from
	}

	draft, err1 := fsm.JoinDraft(r.Document(), "a", fsmtest.Key(token).Public(), fsmtest.Key(node))
	draft.Timestamp = time.UnixMilli(r.Now)
	env, err2 := pci.Sign(draft, fsmtest.Key(token))
	if err := errors.Join(err1, err2); err != nil {
		t.Fatal(err)
	}

	from.Proof = env.Canonical()
	return from
}

func wantRefusal(t *testing.T, in *Inviter, what string, from p2p.Applicant) {
	t.Helper()
	inv, err := in.Invite(t.Context(), from)
	if fault, ok := errors.AsType[*p2p.Fault](err); !ok || fault.Code != p2p.FaultInvitation {
		t.Errorf("%s: got %+v, %v; want a refusal", what, inv, err)
	}
}

func TestOpenRegistrationAdmitsNoMember(t *testing.T) {
	in, r := newInviter(t)
	wantRefusal(t, in, "no token", r.applicant(t, "node", ""))
	wantRefusal(t, in, "a token of its own", r.applicant(t, "node", "invented"))
	agent := r.applicant(t, "node", "")
	agent.Proof = r.Fed.Agent("agent", r.Now).Sign("session.open", map[string]any{"region": "a", "session": "s"}, "").Canonical()
	wantRefusal(t, in, "the proof of an agent", agent)
	if r.submitted != 0 {
		t.Errorf("%d requests of strangers reached the region's log", r.submitted)
	}
}

func TestOpenMembership(t *testing.T) {
	in, r := newInviter(t)
	in.Open = r.Fed.Operators["a"]
	remote := r.applicant(t, "remote", "")
	remote.Loopback = false
	wantRefusal(t, in, "a node of another machine", remote)
	for i := range OpenMembersMax + 1 { // the first node asks again at the end
		inv, err := in.Invite(t.Context(), r.applicant(t, fmt.Sprint(i%OpenMembersMax), ""))
		if err := errors.Join(err, inv.Verify(r.Document(), time.Now())); err != nil {
			t.Fatalf("node %d: %v", i, err)
		}
	}

	wantRefusal(t, in, "one node too many", r.applicant(t, "one more", ""))
}

func TestOnlyTheLedgerConfirmsAToken(t *testing.T) {
	in, r := newInviter(t)
	access := p2p.NewAccess(p2p.AccessConfig{Region: "a", InLedger: in.InLedger})
	if err := access.SetDocument(r.Document()); err != nil {
		t.Fatal(err)
	}

	admitted := func(inv p2p.Invitation) bool {
		_, err := access.Admit(p2p.PeerID(inv.Node), inv.Canonical())
		return err == nil
	}
	early, err := in.invitation(r.View(), fsmtest.Key("token").Public())
	if err != nil || admitted(early) {
		t.Fatalf("an unused token admits the zero key, or: %v", err)
	}

	early.Node = fsmtest.Key("node").Public()
	if admitted(early) {
		t.Fatal("the holder of a token is admitted without using it")
	}

	from := r.applicant(t, "node", "token")
	inv, err := in.Invite(t.Context(), from)
	if err != nil || inv != early {
		t.Fatalf("got %+v, %v; want %+v", inv, err, early)
	}

	for what, change := range map[string]func(*p2p.Invitation){
		"another node":  func(i *p2p.Invitation) { i.Node = fsmtest.Key("reader of the ledger").Public() },
		"a later end":   func(i *p2p.Invitation) { i.ExpiresMillis++ },
		"another token": func(i *p2p.Invitation) { i.Token[0]++ },
		"no token":      func(i *p2p.Invitation) { i.Token = federation.Key{} },
	} {
		forged := inv
		change(&forged)
		if admitted(forged) {
			t.Errorf("an invitation with %s is accepted", what)
		}
	}

	if !admitted(inv) || access.Role(from.ID) != p2p.Member {
		t.Fatalf("the node is a %v", access.Role(from.ID))
	}

	next := r.Fed.Next(func(d *federation.Document) {
		d.Regions[0].Operators = []federation.Key{fsmtest.Key("successor").Public()}
	})
	if err := access.SetDocument(next.Document); err != nil || admitted(inv) || access.Role(from.ID) != p2p.Stranger {
		t.Errorf("after its operator was removed, the node is a %v: %v", access.Role(from.ID), err)
	}
}

func TestTheSameNodeMayAskAgainAfterTheHour(t *testing.T) {
	in, r := newInviter(t)
	first, err1 := in.Invite(t.Context(), r.applicant(t, "node", "token"))
	r.Now += 2 * fsm.TokenValidMillis
	again, err2 := in.Invite(t.Context(), r.applicant(t, "node", "token"))
	if err := errors.Join(err1, err2); err != nil || again != first || r.submitted != 1 {
		t.Errorf("first %+v, then %+v, with %d proofs: %v", first, again, r.submitted, err)
	}
	wantRefusal(t, in, "another node", r.applicant(t, "other", "token"))
}

// The owner of a stolen token learns which node to retire. The thief, or whoever reads its proof in the ledger, cannot
// write to Raft's log.
func TestAUsedTokenNamesItsNode(t *testing.T) {
	in, r := newInviter(t)
	thief, replayed := r.applicant(t, "thief", "token"), r.applicant(t, "reader", "")
	if _, err := in.Invite(t.Context(), thief); err != nil {
		t.Fatal(err)
	}

	replayed.Proof = thief.Proof
	for _, from := range []p2p.Applicant{r.applicant(t, "owner", "token"), replayed} {
		if _, err := in.Invite(t.Context(), from); err == nil || !strings.Contains(err.Error(), "--retire-node "+thief.ID.String()) || r.submitted != 1 {
			t.Errorf("got %v after %d proofs; want the thief's peer ID, and only its proof", err, r.submitted)
		}
	}
}

func TestInDefaultHome(t *testing.T) {
	address := "/ip4/127.0.0.1/tcp/1/p2p/" + p2p.PeerID(fsmtest.Key("peer").Public()).String()
	for _, running := range []int{0, 1, homesMax - 1, homesMax} {
		tried := map[string]bool{}
		err := InDefaultHome("root", Config{Addresses: []string{address}}, func(dir string) error {
			if tried[dir] = true; len(tried) <= running {
				return home.ErrInUse
			}
			return nil
		})
		if (err != nil) != (running == homesMax) || len(tried) != min(running+1, homesMax) {
			t.Errorf("beside %d running nodes, %d homes were tried: %v", running, len(tried), err)
		}
	}
}

func TestAFolderWithOtherFilesIsLeftAlone(t *testing.T) {
	for _, name := range []string{"notes.txt", home.FileDocument, home.FolderRaft} {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, name), []byte("x"), 0o600); err != nil {
			t.Fatal(err)
		}
		err := Run(t.Context(), dir, Config{})
		if files, _ := os.ReadDir(dir); !errors.Is(err, home.ErrNoHome) || len(files) != 1 {
			t.Errorf("a folder with %s: %v, and it now has %v", name, err, files)
		}
	}
}

func FuzzToken(f *testing.F) {
	f.Add(FormatToken(fsmtest.Key("token")))
	f.Add(tokenPrefix)
	f.Fuzz(func(t *testing.T, text string) {
		if token, err := ParseToken(text); err == nil && FormatToken(token) != text {
			t.Fatalf("%q is read as %s", text, FormatToken(token))
		}
	})
}

// FuzzInvite changes the proof of one node. No other node may get an invitation with it.
func FuzzInvite(f *testing.F) {
	_, r := newInviter(f)
	f.Add(r.applicant(f, "node", "token").Proof)
	f.Add([]byte("{}"))
	f.Fuzz(func(t *testing.T, proof []byte) {
		in, r := newInviter(t)
		thief := r.applicant(t, "thief", "")
		thief.Proof = proof
		wantRefusal(t, in, "the proof of another node", thief)
	})
}
