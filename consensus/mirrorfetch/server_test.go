package mirrorfetch

import (
	"errors"
	"testing"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/p2p"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/test/kit/check"
	"github.com/bizra/bizra/test/kit/testhosts"
	"github.com/bizra/bizra/test/kit/testregion"
)

func TestServer_ServesOnlyApprovedRecovery(t *testing.T) {
	origin := testregion.NewShortHistory(t, "a")
	unsigned := origin.CertifyNextDay(3)
	operators := origin.Fed.Operators
	key := fsmtest.Key("recovery")
	recoveryKey := fsmtest.Key("recovery key of a")
	thief := fsmtest.Key("thief")

	signed := func(region string, peerKey, operator *pci.PrivateKey) Credential {
		return check.Must(Sign(origin.Document(), region, peerKey.Public(), operator))
	}
	valid := signed("a", key, operators["a"])
	approve := func(b *mirrorHolder) { b.approve(key, "a") }
	approveAndChange := func(change func(a *federation.Region)) func(*mirrorHolder) {
		return func(b *mirrorHolder) {
			approve(b)
			changed := b.Document().Next()
			change(&changed.Regions[0])
			b.server.Document = func() *federation.Document { return changed }
		}
	}

	for name, test := range map[string]struct {
		prepare    func(b *mirrorHolder)
		caller     *pci.PrivateKey
		credential Credential
		wantCode   string
	}{
		"approved":     {approve, key, valid, ""},
		"not approved": {func(*mirrorHolder) {}, key, valid, codeUnapproved},
		"signed by the recovery key": {
			approveAndChange(func(a *federation.Region) { a.RecoveryKey = recoveryKey.Public() }),
			key, signed("a", key, recoveryKey), "",
		},
		"approved for another ledger": {func(b *mirrorHolder) { b.approve(key, "c") }, key, valid, codeUnapproved},
		"another peer is approved":    {func(b *mirrorHolder) { b.approve(thief, "a") }, key, valid, codeUnapproved},
		"revoked":                     {func(b *mirrorHolder) { approve(b); b.revoke(key) }, key, valid, codeUnapproved},
		"about to expire":             {func(b *mirrorHolder) { approve(b); b.Now += grant.RecoveryMillis - 1 }, key, valid, ""},
		"expired": {
			func(b *mirrorHolder) { approve(b); b.Now += grant.RecoveryMillis }, key, valid, codeUnapproved,
		},
		"replayed by another peer":   {func(b *mirrorHolder) { b.approve(thief, "a") }, thief, valid, codeSignature},
		"signed by another region":   {approve, key, signed("a", key, operators["c"]), codeSignature},
		"of an unknown region":       {approve, key, signed("z", key, operators["a"]), codeSignature},
		"of the server's own region": {func(b *mirrorHolder) { b.approve(key, "b") }, key, signed("b", key, operators["b"]), codeSignature},
		"the signer was removed since": {
			approveAndChange(func(a *federation.Region) { a.Operators = []federation.Key{thief.Public()} }),
			key, valid, codeSignature,
		},
	} {
		t.Run(name, func(t *testing.T) {
			b := newMirrorHolder(t, "b", origin.Machine)
			test.prepare(b)
			_, err := b.snapshots.Update(t.Context(), origin.Machine)
			check.NoError(t, err)

			for _, req := range []request{
				{Batch: &fsm.BatchRequest{Size: unsigned.Size}},
				{Document: &unsigned.DocumentDigest},
				{Snapshot: &filePosition{Size: unsigned.Size}},
			} {
				req.Credential = test.credential
				res, err := b.server.handleRequest(t.Context(), p2p.PeerID(test.caller.Public()), &req)

				code := ""
				if refused, ok := errors.AsType[*p2p.RemoteError](err); ok {
					code = refused.Code
				}
				hasData := res != nil && len(res.Data)+len(res.Batch.Entries) > 0
				if code != test.wantCode || hasData != (test.wantCode == "") {
					t.Errorf("request %+v: got data: %t, and %v; want the code %q", req, hasData, err, test.wantCode)
				}
			}
		})
	}
}

func TestApproval_RequiresRegionAndExpiry(t *testing.T) {
	b := testregion.NewShortHistory(t, "b")
	for name, item := range map[string]grant.Item{
		"no end":    {Owner: "a"},
		"too long":  {Owner: "a", ValidMillis: grant.RecoveryMillis + 1},
		"no region": {ValidMillis: grant.RecoveryMillis},
	} {
		item.Role = grant.Recovery
		item.Key = fsmtest.Key(name).Public()
		data := grant.Batch{Add: []grant.Item{item}}.Data(b.Document(), "b")
		if receipt := b.Submit(b.Fed.Operator("b", b.Now).Sign(action.AccessGrant, data, ""))[0]; receipt.Accepted() {
			t.Errorf("an approval with %s was accepted", name)
		}
	}
}

// FuzzRequest checks that no request with a valid credential, but without an approval, gets entries.
func FuzzRequest(f *testing.F) {
	origin := testregion.NewShortHistory(f, "a")
	unsigned := origin.CertifyNextDay(3)
	b := newMirrorHolder(f, "b", origin.Machine)
	approved := fsmtest.Key("approved")
	b.approve(approved, "a")

	testhosts.Seed(f,
		request{LedgerHead: &checkpoint.TreeHead{Size: 2}},
		request{LedgerHead: &checkpoint.TreeHead{Size: -1}},
		request{Adoption: 2},
		request{Voucher: &voucherRequest{Version: 1, Checkpoint: unsigned.Body()}},
		request{Batch: &fsm.BatchRequest{From: 1, First: 2, Size: unsigned.Size, Edge: true}},
		request{Document: &unsigned.DocumentDigest},
		request{Snapshot: &filePosition{Size: unsigned.Size, Offset: -1}},
	)
	f.Fuzz(func(t *testing.T, data []byte) {
		var req request
		if p2p.Unmarshal(data, &req) != nil {
			return
		}

		for _, key := range []*pci.PrivateKey{approved, fsmtest.Key("waiting")} {
			req.Credential = check.Must(Sign(origin.Document(), "a", key.Public(), origin.Fed.Operators["a"]))
			res, err := b.server.handleRequest(t.Context(), p2p.PeerID(key.Public()), &req)
			if err == nil && key != approved && len(res.Data)+len(res.Batch.Entries) > 0 {
				t.Errorf("request %+v got %+v without an approval", req, res)
			}
		}
	})
}

func TestServer_RejectsInvalidRequests(t *testing.T) {
	origin := testregion.NewShortHistory(t, "a")
	b, key := newMirrorHolder(t, "b", origin.Machine), fsmtest.Key("recovery")
	b.approve(key, "a")

	for name, req := range map[string]request{
		"nothing":                      {},
		"a voucher for garbage":        {Voucher: &voucherRequest{Version: 1, Checkpoint: []byte("garbage")}},
		"a voucher for another region": {Voucher: &voucherRequest{Version: 1, Checkpoint: b.Seal().Body()}},
	} {
		req.Credential = check.Must(Sign(origin.Document(), "a", key.Public(), origin.Fed.Operators["a"]))
		_, err := b.server.handleRequest(t.Context(), p2p.PeerID(key.Public()), &req)
		if refused, ok := errors.AsType[*p2p.RemoteError](err); !ok || refused.Code != codeUnavailable {
			t.Errorf("a request for %s got %v, want the code %q", name, err, codeUnavailable)
		}
	}
}

// The recovery must still learn that entries are missing.
func TestServer_OffersLatestCertificateWithoutMirror(t *testing.T) {
	b := newMirrorHolder(t, "b", nil)
	b.server.Read = func(string, func(*fsm.View) error) error { return errDisk }
	b.server.Certificate = func(string) (int64, []byte) { return 7, []byte("certificate") }

	offered := b.server.buildOffer(federation.Key{}, "a", checkpoint.TreeHead{Size: 1})
	if string(offered.Latest) != "certificate" || offered.Served != nil || b.countApprovalRequests() > 0 {
		t.Errorf("the offer is %+v, want only the latest certificate, and no request for an approval", offered)
	}
}
