package children

import (
	"fmt"

	"github.com/bizra/bizra/protocol/entry"
)

// Denial reasons. They are part of the ledger, so they must never change.
const (
	reasonExists             = "child-exists"
	ReasonUnknown            = "child-unknown"
	ReasonRemoved            = "child-removed"
	reasonFull               = "too-many-children"
	reasonTooLarge           = "child-too-large"
	reasonIsParent           = "child-is-parent"
	reasonChildrenOnly       = "children-only"
	ReasonKey                = "child-key-differs"
	ReasonVersion            = "child-version-not-next"
	ReasonAdoption           = "child-adoption-invalid"
	reasonAdoptions          = "child-adoptions-spent"
	ReasonQuota              = "child-quota"
	reasonAnchorCertificate  = "anchor-certificate-invalid"
	reasonAnchorOrigin       = "anchor-of-another-ledger"
	ReasonAnchorGeneration   = "anchor-of-another-generation"
	ReasonAnchorDocument     = "anchor-document-differs"
	ReasonAnchorNotNewer     = "anchor-not-newer"
	ReasonAnchorNotExtending = "anchor-not-extending"
)

//nolint:gochecknoglobals // constant
var sentences = map[string]string{
	reasonExists: "This name belongs to a current or former child federation, and names cannot be reused. " +
		"Choose a different name.",
	ReasonUnknown: "This region has no child federation with this name. " +
		"Run `bizra federation child list` to see the registered names.",
	ReasonRemoved: "An operator removed this child federation. Register it again under a different name with `bizra " +
		"federation child add`.",
	reasonFull: fmt.Sprintf(
		"A region can have at most %d child federations. Remove one, or register this child in another region.", Max),
	reasonTooLarge: entry.ErrChildTooLarge.Error(),
	reasonIsParent: "A federation cannot be its own child. Use a different federation's document.",
	reasonChildrenOnly: "Only agents of the child federation in data.child can send its actions, " +
		"and they cannot send any other actions. Their IDs have the form child/<child>/<region>.",
	ReasonKey: "The parent's copy of the child's federation document does not list this cosign key for this region. " +
		"A listed region must send child.adopt first.",
	ReasonVersion: "This is not the next version after the parent's copy of the child's federation document. " +
		"Send each version once, in order.",
	ReasonAdoption: "The signatures do not prove that this federation document succeeds the parent's copy. " +
		"If it does, register the child again under a different name.",
	reasonAdoptions: fmt.Sprintf("A child can adopt at most %d federation documents per day. "+
		"Try again after midnight UTC.",
		AdoptionsPerDay),
	ReasonQuota: "This child region has exhausted its share of the parent's ledger and CPU time. Anchor less often.",
	reasonAnchorCertificate: "data.certificate must be signed by exactly a quorum of the child's regions. " +
		"Send it without witness signatures.",
	reasonAnchorOrigin: "A child region can only anchor its own ledger.",
	ReasonAnchorGeneration: "The region has started a new generation, which cannot extend its earlier anchors. " +
		"Register the child again under a different name with `bizra federation child add`.",
	ReasonAnchorDocument: "The certificate refers to a federation document that differs from the parent's copy. " +
		"Send child.adopt first, or wait for a newer certificate.",
	ReasonAnchorNotNewer: "The parent already has this anchor or a later one. Wait for a newer certificate.",
	ReasonAnchorNotExtending: "data.proof does not prove that the ledger extends the last anchor. " +
		"Generate the proof from that anchor's size. If that also fails, the ledger has forked.",
}

// Explain says what a reason of this package means and what to do. It returns "" for any other reason.
func Explain(reason string) string { return sentences[reason] }
