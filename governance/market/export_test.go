package market

import (
	"fmt"
	"slices"
)

// Holder returns an owner's record after the last step, and false if there is none.
func (m *Market) Holder(owner string) (Holder, bool, error) {
	h, found, err := m.store.Holder(owner)
	if err != nil {
		return h, false, fmt.Errorf("market: read holder %q: %w", owner, err)
	}
	h.Licenses = slices.Clone(h.Licenses)
	return h, found, nil
}
