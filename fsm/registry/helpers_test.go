package registry_test

import (
	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/fsm/internal/fsmrig"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/action"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/grant"
)

// wantGrantState checks the state of the grant of each labeled key.
func wantGrantState(r *fsmrig.AccessRig, want grant.State, labels ...string) {
	r.T.Helper()
	for _, label := range labels {
		g, err := r.View().Registry().GrantByKey(fsmrig.PublicKey(label))
		if err != nil || g.StateAt(r.Now) != want {
			r.T.Errorf("the grant of %s is %+v, %v; want the state %q", label, g, err, want)
		}
	}
}

// acceptProof returns the operators' access.grant that accepts a pending grant.
func acceptProof(r *fsmrig.AccessRig, name string, signers ...string) *pci.Envelope {
	return r.AccessGrantProof(grant.Batch{Accept: []grant.Ref{r.GrantRef(name)}}, signers...)
}

// changeVoterProof returns the operators' region.voter for the node with the key of a label.
func changeVoterProof(r *fsmrig.AccessRig, op, label string, signers ...string) *pci.Envelope {
	data := fsmrig.RegionData("op", op, "node", fsmrig.HexKey(label))
	if op == action.VoterAdd {
		data["name"] = label
	}
	return r.OperatorProofBy(action.RegionVoter, data, signers...)
}

// setOperators adopts a document with these operators, and revokes the grants of the others.
func setOperators(r *fsmrig.AccessRig, signer string, labels ...string) {
	r.T.Helper()
	next := r.NextWithOperators(labels...)

	var removals []entry.Removal
	for _, operator := range r.Fed.Document.RemovedOperators(next.Document, "a") {
		removals = append(removals, entry.Removal{Operator: operator})
	}
	adoptWithRemovals(r, next, signer, removals...)
}

// withLogin gives the first operator a login with the key "login".
func withLogin(d *federation.Document) {
	d.Regions[0].Logins = []federation.Login{{Operator: fsmrig.PublicKey(fsmrig.FirstOperator), Key: fsmrig.PublicKey("login")}}
}

// workstationRegisterProof returns the access.register with which a workstation registers the key of a label as the
// agent id.
func workstationRegisterProof(r *fsmrig.AccessRig, workstation, id, label string) *pci.Envelope {
	return r.DraftSigner(workstation)(grant.RegisterDraft(r.Fed.Document, "a", fsmrig.PublicKey(workstation), id, fsmtest.Key(label)))
}

// wantRole checks the role that each labeled key has now. "" means that it has a grant without a role.
func wantRole(r *fsmrig.AccessRig, want grant.Role, labels ...string) {
	r.T.Helper()
	for _, label := range labels {
		g, err := r.View().Registry().GrantByKey(fsmrig.PublicKey(label))
		if err != nil || g.RoleAt(r.Now) != want {
			r.T.Errorf("the grant of %s is %+v, %v; want the role %q", label, g, err, want)
		}
	}
}

// adoptWithRemovals submits the adoption of the next document, which must be accepted, and updates the rig's
// federation.
func adoptWithRemovals(r *fsmrig.AccessRig, next *fsmtest.Federation, signer string, removals ...entry.Removal) {
	r.T.Helper()
	if rec := r.SubmitProposal(action.FederationAdopt, next, signer, removals...); !rec.Accepted() {
		r.T.Fatalf("adopt version %d: %s", next.Document.Version, rec.Message())
	}
	r.Fed = next
}

// wantIssuer checks that the named grants are active, and belong to an operator.
func wantIssuer(r *fsmrig.AccessRig, operator string, names ...string) {
	r.T.Helper()
	for _, name := range names {
		g, err := r.View().Registry().Grant(name)
		if err != nil || g.State != grant.Active || g.IssuedBy.Operator != fsmrig.PublicKey(operator) {
			r.T.Errorf("the grant %s is %+v, %v; want an active one of %s", name, g, err, operator)
		}
	}
}
