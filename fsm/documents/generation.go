package documents

import "fmt"

// After a recovery, new entries get the indexes of lost ones. A position in the ledger is therefore an index plus a
// generation ID.
//
// The generation's number in the federation document cannot be that ID. It changes only when the other regions have
// readmitted the region, and two restores from one backup get the same number.

// FirstGeneration is the ID of a ledger that was never recovered.
const FirstGeneration = "0"

// Recovery is the beginning of a generation.
type Recovery struct {
	_            struct{} `cbor:",toarray"`
	Kept         int64    // entries that the ledger shares with the generation before
	SignedMillis int64    // when the operator signed region.recover
}

// Generations lists the recoveries in a ledger, oldest first.
type Generations []Recovery

// Generations returns the recoveries in the ledger.
func (v View) Generations() (Generations, error) {
	r, err := LoadRecovery(v.state)
	return r.Began, err
}

// ID returns the ID of the ledger's latest generation. Each recovery starts a generation, in which new entries reuse
// the indexes of lost ones. The ID consists of the number of entries that no recovery has touched, and the time of the
// last recovery.
func (g Generations) ID() string {
	if len(g) == 0 {
		return FirstGeneration
	}
	return fmt.Sprintf("%d-%d", g[0].Kept, g[len(g)-1].SignedMillis)
}

// Of returns the ID of the generation that appended the entry at index. Each recovery in g starts a generation after
// the Kept entries that it preserved.
func (g Generations) Of(index int64) string {
	for len(g) > 0 && g[len(g)-1].Kept > index {
		g = g[:len(g)-1]
	}
	return g.ID()
}

// Shared returns how many entries this ledger certainly shares with the generation id, which must not be its latest.
// Each recovery in g starts a generation after the Kept entries that it preserved, so a client's later indexes may now
// mean other entries. ok is false if id is malformed, or began later, which means that this copy of the ledger is the
// outdated one.
func (g Generations) Shared(id string) (entries int64, ok bool) {
	for i := range g {
		if g[:i].ID() == id {
			return g[i].Kept, true
		}
	}

	// The ledger never had that generation: it was restored from an older backup. An ID consists of the number of
	// entries that no recovery has touched, and the time of the last recovery.
	var untouched, signedMillis int64
	if _, err := fmt.Sscanf(id, "%d-%d", &untouched, &signedMillis); err != nil {
		return 0, false
	}
	if len(g) == 0 || signedMillis > g[len(g)-1].SignedMillis {
		return 0, false
	}
	return min(untouched, g[0].Kept), true
}

// Recoveries returns how many times the region was recovered.
func (v View) Recoveries() (times int64, err error) {
	g, err := v.Generations()
	return int64(len(g)), err
}
