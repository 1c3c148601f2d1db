package calllog

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/bizra/bizra/agent/erasure"
	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/record"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/operate"
	"github.com/bizra/bizra/sdk/wire"
)

// Prefixes of [Details.Log].
const (
	logMatches = "checked: matches the signed proof in the ledger"
	logChanged = "CHANGED: the signed proof in the ledger has a different "
)

// Details is what is known about one call.
type Details struct {
	*wire.Call
	Input      json.RawMessage `json:"input,omitempty"`      // as the agent CLI sent it, without secrets
	Declared   json.RawMessage `json:"declared,omitempty"`   // the tool's declaration, if it has one
	Definition string          `json:"definition,omitempty"` // digest of the tool's definition
	Why        string          `json:"why,omitempty"`        // why a request went to its backend
	Failure    string          `json:"failure,omitempty"`    // why the model gave no response
	AttestedBy []string        `json:"attested_by"`          // names of regions
	Regions    int             `json:"regions"`              // in the federation; 0 if no node was asked
	Earlier    bool            `json:"earlier,omitempty"`    // the proof is in an earlier ledger of this machine
	Pruned     bool            `json:"pruned,omitempty"`     // the region has the proof only in its archive, if at all

	Rules string `json:"rules,omitempty"` // the constitution that decided about the call
	Log   string `json:"log,omitempty"`   // whether the log of this machine says the same as the proof

	Record   *store.LogLine       `json:"-"` // nil if the call is not in the log of this machine
	Lost     bool                 `json:"-"` // its proof does not wait to be submitted
	Document *federation.Document `json:"-"` // nil if the region did not respond

	home *homedir.Home // nil if Record is
}

// ProofOf returns the digest of the proof that says most about a call, or "" if the ledger does not have it yet.
// For a request that went to a model, it is the proof of the response.
func ProofOf(c *wire.Call) string {
	if c.Inference != nil && (c.Verdict == outcome.Allowed || c.ResponseDigest != "") {
		return c.ResponseDigest
	}
	return c.Digest
}

// AddRecord adds what the log of this machine says about the call.
func (d *Details) AddRecord(l *Log) error {
	found, err := findByID(l.Home, d.ID)
	if found == nil || err != nil {
		return err
	}

	waiting, err := record.New(l.Home).UnsubmittedIDs()
	d.Input = found.Input
	if found.Ran != nil {
		d.Input = found.Ran.Input
	}
	d.home = l.Home
	d.Record = found
	d.Changed = d.Changed || found.IsDamaged
	d.Lost = !waiting[d.ID] && found.Error == ""
	d.Why = found.Why
	d.Failure = found.Failure
	d.Definition = found.Definition
	if found.Declared != nil {
		d.Declared, _ = json.Marshal(found.Declared) // it was read from JSON
	}
	return err
}

// AddAttestation finds out which regions have confirmed the call, and compares its record with its proof.
// It ignores a region that does not respond.
func (d *Details) AddAttestation(ctx context.Context, region *client.Client) {
	if d.Digest == "" {
		return
	}
	if d.home != nil {
		d.Log = "not checked: the region is not responding, or has not signed the entry yet"
	}

	doc, _, err := operate.ActiveDocument(ctx, region)
	if err != nil {
		return
	}

	d.Regions = len(doc.Regions)
	d.Document = doc
	text, err := region.Bundle(ctx, d.Digest, false)
	d.Earlier = errors.Is(err, wire.ErrNotFound)

	// A node finds a pruned entry only by its index, and only if it has an archive.
	if d.Earlier && isPruned(ctx, region, d.Call) {
		d.Earlier = false
		d.Pruned = true
		d.Log = "not checked: the region has pruned the entry, so it can only be found in an archive"
		text, err = region.Bundle(ctx, strconv.FormatInt(*d.Entry, 10), false)
	}
	if err != nil {
		return
	}

	found := certificate.VerifyBundle(text, doc)
	if !found.Valid() {
		return
	}
	if proof := found.Entry.Envelope; proof == nil || fmt.Sprintf("%x", proof.Digest()) != d.Digest {
		d.Earlier = true
		d.Pruned = false
		return
	}

	own := found.Checkpoint.Region()
	d.AttestedBy = append([]string{own}, found.Cosigners...)
	d.Attested = len(found.Cosigners) > 0
	d.compareWithProof(found, doc)
	if d.Record != nil && record.NeedsOrder(d.Record) && strings.HasPrefix(d.Log, logMatches) {
		if orders, err := erasure.ListOrders(ctx, region); err != nil {
			d.Log = "not checked: the region's erasures could not be read"
		} else if !orders.CoverEntry(found.Entry) {
			d.Log = logChanged + record.Unordered
		}
	}
}

// isPruned reports whether the call's entry lies before the first one that the region has.
func isPruned(ctx context.Context, region *client.Client, call *wire.Call) bool {
	status, err := region.Status(ctx)
	return err == nil && call.Entry != nil && *call.Entry < status.Ledger.First
}

// compareWithProof checks the log of this machine against the proof in a verified bundle.
func (d *Details) compareWithProof(bundle *certificate.BundleReport, now *federation.Document) {
	entry := bundle.Entry
	hash := entry.Envelope.Payload.PolicyHash
	d.Rules = constitutionName(hash) + ", currently active"
	if hash != now.PolicyHash() {
		d.Rules = fmt.Sprintf("%s, since replaced: run `bizra constitution show %.8s` to view it",
			constitutionName(hash), hash)
	}
	if old := wire.ReadCallMeta(entry.Envelope.Payload.Data).EvaluatedBy; old != "" && old != hash {
		d.Rules = constitutionName(old) + " on the agent's machine; the region checked the record against " + d.Rules
	}
	if d.home == nil {
		return
	}

	proof := record.ReadLogFacts(entry.Envelope.Payload.Data)
	proof.Verdict = entry.Outcome.Verdict
	if call := bundle.Call; call != nil && call.ResultIndex != 0 && call.Result != certificate.NotReported {
		proof.Result = call.Result // from a later entry
	}
	if what := record.New(d.home).Compare(d.Record, proof); what != "" {
		d.Log = logChanged + what
		return
	}

	ruling := cmp.Or(entry.Outcome.Ruling, &outcome.RuleDecision{})
	approver := ruling.Approver
	if approver == "" && proof.Prompt {
		approver = outcome.ApprovalPrompt
	}
	d.Log = compareApprover(d.Call, approver, ruling.ApprovedBy)
}

// compareApprover compares a call's displayed approver with the ledger's approver and person, and returns the text for
// [Details.Log]. It does not use the log record, whose approver may come from a different line than the displayed one.
func compareApprover(shown *wire.Call, approver, person string) string {
	approverDiffers := shown.Approver != "" && shown.Approver != approver
	personDiffers := shown.ApprovedBy != "" && shown.ApprovedBy != person
	showsKey := shown.Approver != "" && shown.Approver != outcome.ApprovalPrompt

	switch {
	// A person is known only by their key.
	case approverDiffers && approver != "", personDiffers && (person != "" || !showsKey):
		return logChanged + "approver"
	// A held call's entry precedes the decision, and an operator may have no name in the ledger.
	case approverDiffers:
		return logMatches + ", which does not identify the approver"
	case personDiffers:
		return logMatches + ", which has the approver's key but not their name"
	default:
		return logMatches
	}
}

func constitutionName(hash string) string {
	const digits = 8
	return "constitution " + hash[:min(len(hash), digits)]
}
