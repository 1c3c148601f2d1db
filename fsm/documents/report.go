package documents

import (
	"fmt"

	"github.com/bizra/bizra/fsm/attestation"
	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
)

// reportRecord points to the region's latest report. A report is too long for a ledger entry, so the entry has only its
// digest. The report itself is stored and replicated like a federation document.
type reportRecord struct {
	_       struct{} `cbor:",toarray"`
	Version int64    // see [attestation.LockReport]
	Digest  [32]byte
}

// recordLockReport stores the region's lock report, at most once per version of the federation document, and reports
// whether it did. The report hands over the region's locks: for each other region, the tree head that its votes must
// extend. text is the report, or nil on a voter. A region that is waiting for new keys does not report.
func recordLockReport(ex *module.Exec, step *entry.DocumentStep, text []byte) (taken bool, err error) {
	var last reportRecord
	if _, err := kv.Load(ex.ParentTx, stateReport.Key(""), &last); err != nil || last.Version >= step.Version {
		return false, err
	}
	if needsKeys, err := NeedsKeys(ex.ParentTx, ex.Region.Name); err != nil || needsKeys {
		return false, err
	}

	// A voter generates the report from its locks. A replay has no locks, and receives the report with the entry.
	if text == nil {
		text, err = attestation.ViewOf(ex).ReportText(ex.Doc)
	}
	if err != nil {
		return false, err
	}

	// Other regions act on a report before a checkpoint covers it. Without the region's signature, a compromised former
	// voter could serve them a forged one.
	if federation.DigestOf(text) != step.Report ||
		!ex.Doc.IsReportSigned(ex.Region.Name, step.Report, step.Endorsements) {
		return false, nil
	}

	const activatesDocument = false
	ex.ParentTx.Set(textKey(step.Report), text)
	saveReference(ex.ParentTx, ex.EntryIndex, step.Report, activatesDocument)
	return true, kv.Save(ex.ParentTx, stateReport.Key(""), &reportRecord{Version: step.Version, Digest: step.Report})
}

// LockReport returns the locks that the region published at the last change of the federation document: for each other
// region, the tree head that its votes must extend. It returns the zero value if there is no report.
func (v View) LockReport() (report attestation.LockReport, err error) {
	var r reportRecord
	found, err := kv.Load(v.state, stateReport.Key(""), &r)
	if err != nil || !found {
		return report, err
	}

	text, err := v.Text(r.Digest)
	if err == nil {
		report, err = attestation.ParseReport(r.Version, text)
	}
	if err != nil {
		return report, fmt.Errorf("lock report of region %s: %w", v.region, err)
	}

	report.Region = v.region
	return report, nil
}
