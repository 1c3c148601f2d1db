package computemarket

import "github.com/bizra/bizra/fsm/internal/kv"

// The records of this package.
const (
	stateMarket       kv.Prefix = "market/head"
	stateHolder       kv.Prefix = "market/holder/"       // ‖ owner
	stateLicense      kv.Prefix = "market/license/"      // ‖ number, 8 bytes big-endian
	stateReservations kv.Prefix = "market/reservations/" // ‖ owner
	stateReservingTip kv.Prefix = "market/tip/"          // ‖ hash of a tip: the owner whose units it reserves
)
