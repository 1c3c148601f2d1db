package outbox

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/bizra/bizra/agent/settings"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/internal/format"
)

// Unsent is a record in the outbox.
type Unsent struct {
	Item    uint64 `json:"item"`
	Kind    string `json:"kind"`
	Tool    string `json:"tool,omitempty"`
	At      string `json:"at"`
	Problem string `json:"problem,omitempty"`
}

// Status returns the queued records, oldest first, and, by agent ID, why the calls of each denied agent are denied.
func (o *Outbox) Status() (unsent []Unsent, denied map[string]string, err error) {
	unsent = []Unsent{}
	err = o.store.View(func(tx *store.Tx) {
		pauses := tx.Pauses()
		if o.settings.Config.Mode != settings.Observe {
			denied = o.denialReasons(pauses)
		}

		for item := range tx.Items() {
			record := Unsent{Item: item.Seq, Kind: item.Kind, Tool: item.Tool, At: item.At}
			record.Problem = cmp.Or(pauses[item.Agent].Problem, pauses[""].Problem)
			unsent = append(unsent, record)

			// Only the oldest record that a pause holds back shows it.
			delete(pauses, item.Agent)
			delete(pauses, "")
		}
	})
	return unsent, denied, err
}

// BacklogWarning returns a message if the region accepts the next record only later, for example because the agent's
// quota is used up. Otherwise it returns "". `bizra status --verbose` also shows errors and short waits.
func (o *Outbox) BacklogWarning() string {
	var pauses map[string]store.Pause
	var items int
	_ = o.store.View(func(tx *store.Tx) {
		pauses = tx.Pauses()
		items = tx.CountItems()
	})

	for _, agentID := range slices.Sorted(maps.Keys(pauses)) {
		pause := pauses[agentID]
		if items > 0 && !pause.Denies && time.Until(pause.Until) > pauseRefused {
			return fmt.Sprintf("The region has not accepted %s from bizra yet. Nothing has been lost, "+
				"and you can keep working. %s",
				format.Count(items, "record", "records"), pause.Problem)
		}
	}
	return ""
}
