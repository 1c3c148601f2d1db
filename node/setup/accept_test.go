package setup

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/protocol/merkle"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// applicantRegion is a region whose request waits.
type applicantRegion struct {
	server    *machine
	admin     *admin
	loginCode *connect.Invitation
	login     job
	request   wire.Grant
}

// requestAdmission lets a region ask, and checks that its server, its operator and the inviter see the same
// fingerprint.
func (w *world) requestAdmission(name string, invited *connect.Invitation, inviter *operate.Operator) *applicantRegion {
	w.t.Helper()
	org := &applicantRegion{server: w.newMachine(name, invited).start(), admin: w.newAdmin()}
	org.loginCode = org.server.awaitLoginCode()
	org.login = org.admin.startLogin(org.loginCode)
	atAdmin := receive(w, "the request of "+name, org.admin.fingerprints)
	atServer := receive(w, "the fingerprint of "+name, org.server.notices).Fingerprint

	grants, err := inviter.Client.Grants(w.t.Context())
	w.must(err)
	for i := range grants {
		if keys, _ := operate.KeysOf(&grants[i]); connect.FingerprintOf(keys) == atAdmin && atAdmin == atServer {
			org.request = grants[i]
			return org
		}
	}

	w.t.Fatalf("%s shows the fingerprints %s and %s, want that of one of %+v", name, atAdmin, atServer, grants)
	return nil
}

func (o *applicantRegion) awaitOperator() *operate.Operator {
	w := o.admin.w
	w.t.Helper()
	w.must(receive(w, "the login to "+o.request.Name, o.login.result))
	return o.admin.connectAsOperator()
}

func (w *world) probeAddress(ctx context.Context, id peer.ID, addresses []string) (string, error) {
	to, err := p2p.ParseAddress(addresses[0] + "/p2p/" + id.String())
	if err != nil {
		return "", err
	}
	h, err := w.NewHost(p2p.Config{Key: newTestKey()})
	if err != nil {
		return "", err
	}
	defer h.Close()
	return addresses[0], p2p.Connect(ctx, h, to)
}

// startAccepting does what `bizra access accept` does.
func (w *world) startAccepting(operator *operate.Operator, replace string, orgs ...*applicantRegion) (job, chan Proposal) {
	proposals := make(chan Proposal, 16)
	acceptor := &RegionAcceptor{Operator: operator, Replace: replace, Probe: w.probeAddress, Logf: w.t.Logf}
	acceptor.Proposed = func(p Proposal) { proposals <- p }
	return w.startJob(func(ctx context.Context) error {
		for _, org := range orgs {
			if _, err := acceptor.Accept(ctx, &org.request); err != nil {
				return err
			}
		}
		return nil
	}), proposals
}

func (w *world) activeDocument(operator *operate.Operator) *federation.Document {
	w.t.Helper()
	doc, _, err := operate.ActiveDocument(w.t.Context(), operator.Client)
	w.must(err)
	return doc
}

func (w *world) approve(operator *operate.Operator, p Proposal) {
	w.t.Helper()
	<-time.After(10 * time.Second)
	next, err := operate.ProposedDocument(w.t.Context(), operator.Client, p.Digest)
	w.must(err)
	_, err = operator.Propose(w.t.Context(), w.activeDocument(operator), next)
	w.must(err)
}

func TestRegionAcceptor_AdmitsRegionAndProtectsItsName(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		eu, invited := w.bootstrapFederation(2)
		us, namesake := w.requestAdmission("us", invited, eu), w.requestAdmission("us", invited, eu)

		accepting, _ := w.startAccepting(eu, "", us, namesake)
		w.wantError("a second us", receive(w, "the end of accepting", accepting.result), "add --replace us")

		if regions := w.activeDocument(us.awaitOperator()).RegionNames(); !slices.Equal(regions, []string{"eu", "us"}) {
			t.Errorf("us knows the regions %v, want eu and us", regions)
		}
	})
}

func TestRegionAcceptor_AdmitsSeveralRegionsDespiteInterruptions(t *testing.T) {
	check.E2E(t)

	inWorld(t, func(t *testing.T, w *world) {
		eu, invited := w.bootstrapFederation(3)
		us, ap, af := w.requestAdmission("us", invited, eu), w.requestAdmission("ap", invited, eu), w.requestAdmission("af", invited, eu)

		// A server and a login are interrupted until the invitation has expired.
		us.server.stop()
		us.login.stop()
		accepting, proposals := w.startAccepting(eu, "", us, ap, af)
		<-time.After(2 * time.Minute)
		if version := w.activeDocument(eu).Version; version != 1 {
			t.Fatalf("version %d is active while the first newcomer is down, want 1", version)
		}

		us.server.start()
		us.login = us.admin.startLogin(us.loginCode)
		second := us.awaitOperator()
		third := receive(w, "the proposal of ap", proposals)
		if third.Version != 3 || third.Needed != 1 || !slices.Equal(third.Others, []string{"us"}) {
			t.Errorf("got %+v, want that us must approve version 3", third)
		}

		accepting.stop()
		accepting, proposals = w.startAccepting(eu, "", us, ap, af)
		if again := receive(w, "the same proposal", proposals); again.Digest != third.Digest {
			t.Errorf("the repeated command proposes %+v, want %+v", again, third)
		}

		// ap is adopted while it is down, so there are no certificates.
		ap.server.stop()
		w.approve(second, third)
		<-time.After(30 * time.Second)
		if version := w.activeDocument(eu).Version; version != 3 || len(proposals) > 0 {
			t.Fatalf("without certificates: version %d and %d new proposals, want 3 and 0", version, len(proposals))
		}

		ap.server.start()
		w.approve(ap.awaitOperator(), receive(w, "the proposal of af", proposals))
		w.must(receive(w, "the end of accepting", accepting.result))
		if regions := w.activeDocument(af.awaitOperator()).RegionNames(); len(regions) != 4 {
			t.Errorf("af knows the regions %v, want 4", regions)
		}
	})
}

func TestRegionAcceptor_ReplacesLostRegionOnlyOnRequest(t *testing.T) {
	check.E2E(t)

	inWorld(t, func(t *testing.T, w *world) {
		eu, invited := w.bootstrapFederation(3)
		us, ap, heir := w.requestAdmission("us", invited, eu), w.requestAdmission("ap", invited, eu), w.requestAdmission("ap", invited, eu)
		accepting, proposals := w.startAccepting(eu, "", us, ap, heir)
		second := us.awaitOperator()
		w.approve(second, receive(w, "the proposal of ap", proposals))
		w.wantError("a second ap", receive(w, "the end of accepting", accepting.result), "add --replace ap")

		// The same command line brings a wiped region back neither for its operator nor for anybody else.
		ap.awaitOperator()
		ap.server.wipe()
		code, stranger := ap.server.start().awaitLoginCode(), w.newAdmin()
		check.ErrorIs(t, ap.admin.login(code), ErrKnown)
		w.wantError("a used invitation", stranger.login(code), "has already been used")
		check.ErrorIs(t, receive(w, "the end of the server", ap.server.result), connect.ErrRefused)
		stranger.wantNoLogin()
		if !IsEmptyDir(ap.server.Dir) {
			t.Error("a refused server has left files in its data directory")
		}

		accepting, proposals = w.startAccepting(eu, "ap", heir)
		w.approve(second, receive(w, "the proposal of the new ap", proposals))
		w.must(receive(w, "the end of accepting", accepting.result))
		if origin := w.activeDocument(heir.awaitOperator()).OriginLine("ap"); origin != "acme/ap/4" {
			t.Errorf("the new ledger is %s, want acme/ap/4", origin)
		}
	})
}

func TestBootstrap_UnreachableInviterLeavesNoDataDir(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		_, invited := w.bootstrapFederation(1)
		invited.Document[0]++

		us := w.newMachine("us", invited).start()
		check.ErrorIs(t, receive(w, "the end of the server", us.result), connect.ErrUnreachable)
		if exists(us.Dir) || len(us.notices) > 0 {
			t.Error("the server has printed a login code, or left its data directory")
		}
	})
}

func TestRegionAcceptor_RevocationEndsAllParties(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		eu, invited := w.bootstrapFederation(1)
		us := w.requestAdmission("us", invited, eu)
		_, err := eu.Revoke(t.Context(), "", us.request)
		w.must(err)

		accepting, _ := w.startAccepting(eu, "", us)
		for who, ended := range map[string]job{"accept": accepting, "the login": us.login, "the server": us.server.job} {
			w.wantError(who, receive(w, who, ended.result), "revoked")
		}
	})
}

func TestRegionAcceptor_IgnoresForgedCertificate(t *testing.T) {
	fed := fsmtest.New(4, 1)
	genuine := fed.Certificate("a", 7, merkle.Hash{1}, 1000)
	for want, note := range map[bool][]byte{true: genuine, false: fsmtest.ForgeNote(genuine)} {
		acceptor := &RegionAcceptor{Operator: &operate.Operator{Client: dialFakeNode(t, map[string]any{
			"/v1/status":       wire.Status{},
			"/v1/certificates": wire.Certificates{Certificates: []wire.Certificate{{Size: 7, Note: string(note)}}},
		})}}
		if got, err := acceptor.hasCertificate(t.Context(), fed.Document); got != want || err != nil {
			t.Errorf("hasCertificate = %t, %v; want %t", got, err, want)
		}
	}
}

func TestBootstrap_RejectsDocumentWithProposersKey(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		eu, invited := w.bootstrapFederation(1)
		us, was := w.requestAdmission("us", invited, eu), w.activeDocument(eu)
		us.request.Keys["recovery"] = federation.Key(newTestKey().Public()).String()
		next, err := new(RegionAcceptor).Plan(was, []wire.Grant{us.request})
		w.must(err)
		_, err = eu.Propose(t.Context(), was, next)
		w.must(err)

		w.wantError("the server", receive(w, "the end of the server", us.server.result), "different keys")
		_, err = datadir.Open(us.server.Dir)
		check.ErrorIs(t, err, datadir.ErrNotDataDir)
	})
}

func TestRegionAcceptor_RejectsInvalidRequest(t *testing.T) {
	w := &world{t: t}
	key := federation.Key(fsmtest.Key("server").Public()).String()
	for says, change := range map[string]func(*wire.Grant){
		"is not a request from a region": func(g *wire.Grant) { g.Role = string(grant.Voter) },
		"request from us":                func(g *wire.Grant) { g.Key = "x" },
		"accept us: request from us":     func(g *wire.Grant) { g.Keys = map[string]string{string(grant.LoginKey): "x"} },
		"remove --replace":               func(*wire.Grant) {},
	} {
		request := wire.Grant{
			Name: "us", Label: "us", Role: string(grant.Region), Kind: string(grant.KindKey), State: string(grant.Pending), Key: key,
		}
		change(&request)
		_, err := (&RegionAcceptor{Replace: "a"}).Plan(fsmtest.New(1, 1).Document, []wire.Grant{request})
		w.wantError("Plan", err, says)
	}
}

func TestRegionAcceptor_ProposesNothingForOwnNameOrChangedKeys(t *testing.T) {
	check.E2E(t)

	inWorld(t, func(t *testing.T, w *world) {
		eu, invited := w.bootstrapFederation(1)
		us := w.requestAdmission("us", invited, eu)
		acceptor := &RegionAcceptor{Operator: eu, Probe: w.probeAddress, Logf: t.Logf}

		for says, change := range map[string]func(*wire.Grant){
			"requires a new invitation code": func(g *wire.Grant) { g.State = string(grant.Revoked) },
			"same name as your own region":   func(g *wire.Grant) { g.Label = "eu" },
			"is no longer pending as":        func(g *wire.Grant) { g.Key = federation.Key(newTestKey().Public()).String() },
		} {
			request := us.request
			change(&request)
			_, err := acceptor.Accept(t.Context(), &request)
			w.wantError("Accept", err, says)
		}

		us.request.Name = "unknown"
		_, err := acceptor.Accept(t.Context(), &us.request)
		check.ErrorIs(t, err, wire.ErrNotFound)
		if version := w.activeDocument(eu).Version; version != 1 {
			t.Errorf("version %d is active, want 1", version)
		}
	})
}
