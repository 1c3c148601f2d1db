package children

import (
	"fmt"

	"github.com/bizra/bizra/protocol/entry"
)

// Reasons of denials. They are part of the ledger, so they must never change.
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
	reasonExists: "A child has or had this name, and a name is never used twice; choose another one.",
	ReasonUnknown: "No child has this name in this region; " +
		"`bizra federation child list` shows the names that its operators have registered.",
	ReasonRemoved: "An operator has removed this child; " +
		"register it anew under another name with `bizra federation child add`.",
	reasonFull: fmt.Sprintf(
		"A region has at most %d children; remove one, or register this one in another region.", Max),
	reasonTooLarge: entry.ErrChildTooLarge.Error(),
	reasonIsParent: "The child is this federation, and a federation cannot be its own parent; " +
		"use the document of another one.",
	reasonChildrenOnly: "Only the agents of the child in data.child may send its actions, " +
		"and they may send no others; their ids are child/<child>/<region>.",
	ReasonKey: "The child's document, as the parent knows it, does not list this cosign key for this region; " +
		"a region that it lists must send child.adopt first.",
	ReasonVersion: "The document is not the one after the child's that the parent knows; " +
		"send each version once, in order.",
	ReasonAdoption: "The signatures do not prove that this document follows the child's that the parent knows; " +
		"if it did, register the child anew under another name.",
	reasonAdoptions: fmt.Sprintf("A child may adopt %d documents a day; try again after midnight UTC.",
		AdoptionsPerDay),
	ReasonQuota: "This region of the child has used up its share of the parent's ledger and processors; " +
		"anchor less often.",
	reasonAnchorCertificate: "data.certificate is not a certificate with exactly a quorum of the child's regions; " +
		"send it without the lines of witnesses.",
	reasonAnchorOrigin: "A region of a child may anchor only its own ledger.",
	ReasonAnchorGeneration: "The region has begun a new generation, which cannot continue its anchors; " +
		"register the child anew under another name with `bizra federation child add`.",
	ReasonAnchorDocument: "The certificate names another document of the child than the parent knows; " +
		"send child.adopt first, or wait for a newer certificate.",
	ReasonAnchorNotNewer: "The parent already has this anchor, or one of a longer ledger; " +
		"wait for a newer certificate.",
	ReasonAnchorNotExtending: "data.proof does not show that the ledger extends the last anchor. " +
		"Prove it from the size of that anchor; if that fails too, the ledger has forked.",
}

// Explain says what a reason of this package means and what to do. It returns "" for any other reason.
func Explain(reason string) string { return sentences[reason] }
