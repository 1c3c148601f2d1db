package setup

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/test/kit/check"
)

// organization is a region whose request waits.
type organization struct {
	server  *machine
	admin   *admin
	line    *connect.Invitation
	login   job
	request wire.Grant
}

// apply lets a region ask, and checks that its server, its operator and the inviter see the same fingerprint.
func (w *world) apply(name string, invited *connect.Invitation, inviter *operate.Operator) *organization {
	w.t.Helper()
	org := &organization{server: w.machine(name, invited).start(), admin: w.admin()}
	org.line = org.server.line()
	org.login = org.admin.begin(org.line)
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

func (o *organization) operator() *operate.Operator {
	w := o.admin.w
	w.t.Helper()
	w.must(receive(w, "the login to "+o.request.Name, o.login.result))
	return o.admin.operator()
}

func (w *world) reach(ctx context.Context, id peer.ID, addresses []string) (string, error) {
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

// accept does what `bizra access accept` does.
func (w *world) accept(operator *operate.Operator, replace string, orgs ...*organization) (job, chan Proposal) {
	proposals := make(chan Proposal, 16)
	acceptor := &RegionAcceptor{Operator: operator, Replace: replace, Probe: w.reach, Logf: w.t.Logf}
	acceptor.Proposed = func(p Proposal) { proposals <- p }
	return w.run(func(ctx context.Context) error {
		for _, org := range orgs {
			if _, err := acceptor.Accept(ctx, &org.request); err != nil {
				return err
			}
		}
		return nil
	}), proposals
}

func (w *world) inForce(operator *operate.Operator) *federation.Document {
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
	_, err = operator.Propose(w.t.Context(), w.inForce(operator), next)
	w.must(err)
}

func TestRegionsWaitSideBySide(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		eu, invited := w.federation(3)
		us, ap, af := w.apply("us", invited, eu), w.apply("ap", invited, eu), w.apply("af", invited, eu)

		// A server and a login are interrupted until the invitation has expired.
		us.server.stop()
		us.login.stop()
		accepting, proposals := w.accept(eu, "", us, ap, af)
		<-time.After(2 * time.Minute)
		if version := w.inForce(eu).Version; version != 1 {
			t.Fatalf("version %d is in force while the first newcomer is down, want 1", version)
		}

		us.server.start()
		us.login = us.admin.begin(us.line)
		second := us.operator()
		third := receive(w, "the proposal of ap", proposals)
		if third.Version != 3 || third.Needed != 1 || !slices.Equal(third.Others, []string{"us"}) {
			t.Errorf("got %+v, want that us must approve version 3", third)
		}

		accepting.stop()
		accepting, proposals = w.accept(eu, "", us, ap, af)
		if again := receive(w, "the same proposal", proposals); again.Digest != third.Digest {
			t.Errorf("the repeated command proposes %+v, want %+v", again, third)
		}

		// ap is adopted while it is down, so there are no certificates.
		ap.server.stop()
		w.approve(second, third)
		<-time.After(30 * time.Second)
		if version := w.inForce(eu).Version; version != 3 || len(proposals) > 0 {
			t.Fatalf("without certificates: version %d and %d new proposals, want 3 and 0", version, len(proposals))
		}

		ap.server.start()
		w.approve(ap.operator(), receive(w, "the proposal of af", proposals))
		w.must(receive(w, "the end of accepting", accepting.result))
		if regions := w.inForce(af.operator()).RegionNames(); len(regions) != 4 {
			t.Errorf("af knows the regions %v, want 4", regions)
		}
	})
}

func TestLostRegionIsReplacedOnlyOnDemand(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		eu, invited := w.federation(3)
		us, ap, heir := w.apply("us", invited, eu), w.apply("ap", invited, eu), w.apply("ap", invited, eu)
		accepting, proposals := w.accept(eu, "", us, ap, heir)
		second := us.operator()
		w.approve(second, receive(w, "the proposal of ap", proposals))
		w.fails("a second ap", receive(w, "the end of accepting", accepting.result), "add --replace ap")

		// The same command line brings a wiped region back neither for its operator nor for anybody else.
		ap.operator()
		ap.server.wipe()
		line, stranger := ap.server.start().line(), w.admin()
		check.ErrorIs(t, ap.admin.login(line), ErrKnown)
		w.fails("a used invitation", stranger.login(line), "has already been used")
		check.ErrorIs(t, receive(w, "the end of the server", ap.server.result), connect.ErrRefused)
		stranger.checkEmpty()
		if exists(ap.server.Dir) {
			t.Error("a refused server has left its data directory")
		}

		accepting, proposals = w.accept(eu, "ap", heir)
		w.approve(second, receive(w, "the proposal of the new ap", proposals))
		w.must(receive(w, "the end of accepting", accepting.result))
		if origin := w.inForce(heir.operator()).Origin("ap"); origin != "acme/ap/4" {
			t.Errorf("the new ledger is %s, want acme/ap/4", origin)
		}
	})
}

func TestInvitationThatLeadsNowhereLeavesNothing(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		_, invited := w.federation(1)
		invited.Document[0]++

		us := w.machine("us", invited).start()
		check.ErrorIs(t, receive(w, "the end of the server", us.result), connect.ErrUnreachable)
		if exists(us.Dir) || len(us.notices) > 0 {
			t.Error("the server has printed a line, or left its data directory")
		}
	})
}

func TestRevokedRequestEnds(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		eu, invited := w.federation(1)
		us := w.apply("us", invited, eu)
		_, err := eu.Revoke(t.Context(), "", us.request)
		w.must(err)

		accepting, _ := w.accept(eu, "", us)
		for who, ended := range map[string]job{"accept": accepting, "the login": us.login, "the server": us.server.job} {
			w.fails(who, receive(w, who, ended.result), "revoked")
		}
	})
}

func TestRegionRefusesAnOperatorOfItsProposer(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		eu, invited := w.federation(1)
		us, was := w.apply("us", invited, eu), w.inForce(eu)
		us.request.Keys["recovery"] = federation.Key(newTestKey().Public()).String()
		next, err := new(RegionAcceptor).Plan(was, []wire.Grant{us.request})
		w.must(err)
		_, err = eu.Propose(t.Context(), was, next)
		w.must(err)

		w.fails("the server", receive(w, "the end of the server", us.server.result), "different keys")
		_, err = datadir.Open(us.server.Dir)
		check.ErrorIs(t, err, datadir.ErrNotDataDir)
	})
}
