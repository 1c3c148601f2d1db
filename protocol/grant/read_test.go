package grant_test

import (
	"testing"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/grant"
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
