package calllog

import (
	"cmp"
	"strings"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/sdk/wire"
)

// PendingID returns the ID of the pending approval that an attempt in the log asked for. Any other ID only loses
// the entry of a [wire.RequestName].
func PendingID(home *homedir.Home, id string) string {
	id, _, _ = strings.Cut(id, "-")
	if len(id) >= wire.ShortIDDigits {
		return id
	}

	attempt, err := findByID(home, id)
	if err != nil || attempt == nil {
		return id
	}
	return cmp.Or(attempt.PendingID, id)
}
