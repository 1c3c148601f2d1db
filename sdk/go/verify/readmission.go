package verify

import (
	"fmt"
	"slices"

	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/checkpoint"
	"github.com/bizra/bizra/protocol/federation"
)

// Readmission describes the readmission of a region whose ledger was cut off before a bundle's entry. Two different
// entries can then have valid bundles for the same index, one from before the readmission and one from after it.
type Readmission struct {
	Region  string `json:"region"`
	Version int64  `json:"version"` // of the federation document that readmitted the region
	Kept    int64  `json:"kept"`    // number of entries
	// Dropped is true if the bundle was attested before the readmission, so its entry may no longer be in the ledger.
	Dropped bool `json:"dropped"`
}

// String says what the readmission means for the bundle.
func (r *Readmission) String() string {
	effect := "this entry came later, and another one may have been attested at its index before"
	if r.Dropped {
		effect = "this attested entry is NOT among them, and the ledger may now have another one at its index"
	}
	return fmt.Sprintf("region %s was readmitted in version %d and kept its first %d entries: %s",
		r.Region, r.Version, r.Kept, effect)
}

// FindReadmission returns the latest readmission that did not keep the entry of a valid bundle, or nil. It sees those
// in the trusted documents and in the bundle's own, which may omit old versions. It ignores entries of descendant
// federations.
func FindReadmission(data []byte, valid *certificate.BundleReport, trusted []*federation.Document) *Readmission {
	bundle, err := certificate.ParseBundle(data)
	if err != nil || len(valid.Path) != 1 {
		return nil
	}

	documents := slices.Clone(trusted)
	for _, adoption := range bundle.Documents {
		// The documents of a bundle belong to its top level, which may be above the trusted federation.
		if doc, err := adoption.Parse(); err == nil && valid.Above == 0 {
			documents = append(documents, doc)
		}
	}

	return latestReadmission(documents, valid.Checkpoint, valid.Entry.Index)
}

// FindDrop returns the readmission in doc that has dropped the entry of a bundle, or nil. It does not verify the
// bundle, so the result can only explain why doc refuses it.
func FindDrop(data []byte, doc *federation.Document) *Readmission {
	bundle, err := certificate.ParseBundle(data)
	if err != nil || len(bundle.Anchors) > 0 {
		return nil
	}
	attested, err := checkpoint.ParseUnverified(bundle.Certificate)
	if err != nil {
		return nil
	}

	found := latestReadmission([]*federation.Document{doc}, attested, bundle.Entry.Index)
	if found == nil || !found.Dropped {
		return nil
	}
	return found
}

// latestReadmission returns the latest readmission of the checkpoint's region, among documents, that did not keep the
// entry at index. It returns nil if there is none.
func latestReadmission(
	documents []*federation.Document, attested *checkpoint.Checkpoint, index int64,
) (latest *Readmission) {
	for _, doc := range documents {
		region, listed := doc.Region(attested.Region())
		// Skip a document in which the region continues no earlier ledger, or kept the entry. Keeps is zero both
		// without a readmission and after one that started a new ledger.
		if !listed || region.Keeps.Entries == 0 || index < region.Keeps.Entries {
			continue
		}

		if latest == nil || region.Generation > latest.Version {
			latest = &Readmission{
				Region:  region.Name,
				Version: region.Generation,
				Kept:    region.Keeps.Entries,
				Dropped: attested.Document < region.Generation,
			}
		}
	}
	return latest
}
