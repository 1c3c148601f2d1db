package attestation

import (
	"fmt"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/internal/module"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/checkpoint"
)

// EvidenceCommand records a [checkpoint.Evidence] that a region signed contradicting checkpoints.
type EvidenceCommand struct {
	_        struct{} `cbor:",toarray"`
	Origin   string
	Evidence []byte
}

// apply stores evidence that a region, the origin, signed two contradicting checkpoints. It verifies them against the
// key that now signs that region's checkpoints. Only the first evidence against a region is kept.
func (cmd *EvidenceCommand) apply(ex *module.Exec, _ Own, res *Result) (Refusal, error) {
	res.Kind = KindEvidence
	res.Origin = cmd.Origin
	if ex.Doc == nil {
		return RefusedNotBootstrapped, nil
	}

	origin, ok := ex.Doc.Region(cmd.Origin)
	if !ok {
		return RefusedOrigin, nil
	}

	known, err := kv.Has(ex.ParentTx, evidenceKey(cmd.Origin))
	res.Repeated = known
	if err != nil || known {
		return "", err
	}

	e, err := checkpoint.ParseEvidence(cmd.Evidence)
	if err == nil {
		err = e.Check(ex.Doc.OriginLine(cmd.Origin), origin.LogKey)
	}
	if err != nil {
		//nolint:nilerr // evidence that shows nothing is a refusal, not a fault of this replica
		return RefusedNoEvidence, nil
	}

	ex.ParentTx.Set(evidenceKey(cmd.Origin), append([]byte{kv.RecordVersion}, cmd.Evidence...))
	return "", nil
}

// Evidence returns the evidence that a region signed contradicting checkpoints, or [store.ErrNotFound].
func (v View) Evidence(origin string) (*checkpoint.Evidence, error) {
	b, err := v.state.Get(evidenceKey(origin))
	if err != nil {
		return nil, fmt.Errorf("evidence against region %q: %w", origin, err)
	}
	return parseEvidence(origin, b)
}

// HasEvidence reports whether a state has evidence that a region signed contradicting checkpoints.
func HasEvidence(state store.Getter, origin string) (bool, error) {
	return kv.Has(state, evidenceKey(origin))
}

// HasEvidence is [HasEvidence] for the view's state.
func (v View) HasEvidence(origin string) (bool, error) { return HasEvidence(v.state, origin) }

// parseEvidence decodes the stored evidence that the region origin signed contradicting checkpoints. It returns
// [kv.ErrStop] for an unknown record version.
func parseEvidence(origin string, record []byte) (*checkpoint.Evidence, error) {
	if len(record) == 0 || record[0] != kv.RecordVersion {
		return nil, fmt.Errorf(
			"%w: the evidence record for region %q has an unsupported version",
			kv.ErrStop, origin)
	}
	return checkpoint.ParseEvidence(record[1:])
}
