package wire

import "github.com/bizra/bizra/protocol/outcome"

// Market is the state of a region's market.
type Market struct {
	Region string `json:"region"`
	Supply int64  `json:"supply_micro"`
	// credits that were not granted, or were paid for licenses without an owner
	Treasury     int64            `json:"treasury_micro"`
	Pot          int64            `json:"pot_micro"`         // tax that is paid out at the next epoch
	Holders      int64            `json:"holders"`           // number of owners with a license
	Declared     int64            `json:"declared_micro"`    // sum of the prices of all licenses
	Gini         int64            `json:"gini_ppm"`          // the highest among the resources
	HoldingsGini int64            `json:"holdings_gini_ppm"` // the highest among the resources
	GiniLimit    int64            `json:"gini_limit_ppm"`
	GiniAlert    int64            `json:"gini_alert_ppm"`
	Epoch        int64            `json:"epoch"`      // number of epochs settled so far
	NextEpoch    outcome.Time     `json:"next_epoch"` // the first proof after this time settles it
	Resources    []MarketResource `json:"resources"`
	LogTime      outcome.Time     `json:"log_time"` // time of this state
}

// MarketResource has the amounts of a resource, and the market's price for a unit without an owner.
type MarketResource struct {
	Resource string `json:"resource"`
	Capacity int64  `json:"capacity"` // units
	Issued   int64  `json:"issued"`   // units with a license
	Price    int64  `json:"price_micro"`
	// the coefficient that has a limit: free units count as shared equally, and one newcomer counts too
	Gini         int64 `json:"gini_ppm"`
	HoldingsGini int64 `json:"holdings_gini_ppm"` // the plain coefficient of the holders' units
}

// Holder is an owner's account at its last transaction. Tax that has become due since is not deducted.
type Holder struct {
	Owner    string       `json:"owner"`
	Balance  int64        `json:"balance_micro"`
	Declared int64        `json:"declared_micro"` // sum of the prices of its licenses
	Taxed    outcome.Time `json:"taxed"`          // tax is paid until this time
	Licenses []int64      `json:"licenses"`       // license numbers, ascending
}

// Holders is one page of the market's accounts, sorted by owner.
type Holders struct {
	Holders []Holder `json:"holders"`
	Next    string   `json:"next,omitempty"` // the `after` of the next page; "" on the last
}

// License is the right to use some units of a resource. Anybody may buy it at its price, or a part at its share.
type License struct {
	Number   int64        `json:"license"`
	Owner    string       `json:"owner"`
	Resource string       `json:"resource"`
	Quantity int64        `json:"quantity"`    // units
	Price    int64        `json:"price_micro"` // declared by the owner
	Issued   outcome.Time `json:"issued"`
	Declared outcome.Time `json:"declared"` // when the price was declared
	Lapses   outcome.Time `json:"lapses"`   // unless the price is declared again before
}

// Licenses is one page of licenses, oldest first.
type Licenses struct {
	Licenses []License `json:"licenses"`
	Next     *int64    `json:"next,omitempty"` // the `from` of the next page; nil on the last
}

// Epochs is one page of settlements, newest first.
type Epochs struct {
	Epochs []outcome.Epoch `json:"epochs"`
	Next   *int64          `json:"next,omitempty"` // the `before` of the next page; nil on the last
}
