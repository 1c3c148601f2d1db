package grant_test

import (
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
	"github.com/bizra/bizra/test/kit/check"
)

// FuzzRead checks that no payload causes a panic, and that no mutation of a join transfers its consent to another key.
func FuzzRead(f *testing.F) {
	doc := fsmtest.New(1, 1).Document
	invitationKey := fsmtest.Key("line").Public()
	holder := fsmtest.Key("holder")

	join, err := grant.JoinDraft(doc, "a", invitationKey, grant.Invitee{Role: grant.ReadReplica, Key: holder})
	if err != nil {
		f.Fatal(err)
	}
	f.Add(join.Action, join.Data.AppendCanonical(nil))

	for name, data := range map[string]map[string]any{
		action.AccessInvite: grant.Invite{Role: grant.Agent, Key: invitationKey, Reusable: true}.Data(doc, "a"),
		action.AccessGrant:  grant.Batch{Add: []grant.Item{{Role: grant.Reader, Key: invitationKey}}}.Data(doc, "a"),
		action.AccessRevoke: grant.RevokeData(doc, "a", grant.Ref{Name: "n", Key: invitationKey}),
	} {
		value, err := pci.FromGo(data)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(name, value.AppendCanonical(nil))
	}

	f.Fuzz(func(t *testing.T, name string, text []byte) {
		value, err := pci.Parse(text, pci.Limits{})
		if err != nil {
			return
		}

		data := pci.ReadObject(value)
		request := grant.Read(name, data)
		data.Text("region", grant.NameBytesMax)
		if data.Done() != nil || name != action.AccessJoin {
			return
		}
		if request.Join.VerifyConsents(invitationKey) && request.Join.Key != holder.Public() {
			t.Errorf("%s has the consent of %v, which has signed nothing", text, request.Join.Key)
		}
	})
}

// readDraft parses the payload of a draft.
func readDraft(t *testing.T, draft pci.Draft) *grant.Request {
	t.Helper()
	data := pci.ReadObject(draft.Data)
	request := grant.Read(draft.Action, data)
	data.Text("region", grant.NameBytesMax)
	check.NoError(t, data.Done())
	return request
}

func TestJoin_NeedsValidConsentOfEachKey(t *testing.T) {
	doc := fsmtest.New(1, 1).Document
	invitation := fsmtest.Key("line").Public()
	holder, approver := fsmtest.Key("holder"), fsmtest.Key("approver")

	for name, c := range map[string]struct {
		holder, approver pci.Signer
		presentedWith    federation.Key
		want             bool
	}{
		"both consents":               {holder, approver, invitation, true},
		"a forged holder's consent":   {fsmtest.Impostor(holder), approver, invitation, false},
		"a forged approver's consent": {holder, fsmtest.Impostor(approver), invitation, false},
		"another invitation":          {holder, approver, fsmtest.Key("other line").Public(), false},
	} {
		draft, err := grant.JoinDraft(doc, "a", invitation, grant.Invitee{
			Role: grant.Workstation, Key: c.holder, Keys: map[grant.Purpose]pci.Signer{grant.ApproverKey: c.approver},
		})
		check.NoError(t, err)
		if got := readDraft(t, draft).Join.VerifyConsents(c.presentedWith); got != c.want {
			t.Errorf("VerifyConsents with %s = %t, want %t", name, got, c.want)
		}
	}
}

func TestRegistration_NeedsValidConsent(t *testing.T) {
	doc := fsmtest.New(1, 1).Document
	workstation, key := fsmtest.Key("workstation").Public(), fsmtest.Key("new")

	for signer, want := range map[pci.Signer]bool{key: true, fsmtest.Impostor(key): false} {
		agent, err1 := grant.RegisterDraft(doc, "a", workstation, "ada.bot", signer)
		approver, err2 := grant.ApproverDraft(doc, "a", workstation, signer)
		check.NoError(t, err1, err2)

		for name, draft := range map[string]pci.Draft{"an agent": agent, "an approver": approver} {
			if got := readDraft(t, draft).Register.VerifyConsent(workstation); got != want {
				t.Errorf("VerifyConsent of %s = %t, want %t", name, got, want)
			}
		}
	}
}
