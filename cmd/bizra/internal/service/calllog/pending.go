package calllog

import (
	"cmp"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/agent/store"
	"github.com/bizra/bizra/sdk/wire"
)

// PendingID returns the ID of the pending approval that an attempt in the log asked for. Any other ID stays as it is.
func PendingID(home *homedir.Home, id string) string {
	if len(id) >= wire.ShortIDDigits {
		return id
	}

	attempt, err := Find(home, func(line *store.LogLine) bool { return line.ID == id })
	if err != nil || attempt == nil {
		return id
	}
	return cmp.Or(attempt.PendingID, id)
}
