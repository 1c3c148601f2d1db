package wire

import "github.com/bizra/bizra/protocol/outcome"

// Market is the state of a region's market.
type Market struct {
	Region string `json:"region"`
	Supply int64  `json:"supply_micro"`
	// Treasury holds the credits that have not been granted or were paid for unowned licenses.
	Treasury  int64            `json:"treasury_micro"`
	Pot       int64            `json:"pot_micro"`      // tax to be distributed at the next epoch
	Holders   int64            `json:"holders"`        // number of owners with a license
	Declared  int64            `json:"declared_micro"` // sum of the prices of all licenses
	Gini      int64            `json:"gini_ppm"`       // highest across all resources
	GiniLimit int64            `json:"gini_limit_ppm"` // applies whenever every holder has the floor
	GiniAlert int64            `json:"gini_alert_ppm"`
	Epoch     int64            `json:"epoch"`      // number of epochs settled so far
	NextEpoch outcome.Time     `json:"next_epoch"` // the first proof after this time settles it
	Resources []MarketResource `json:"resources"`
	LogTime   outcome.Time     `json:"log_time"` // time of this state
}

// MarketResource describes a resource's supply and the market price of an unowned unit.
type MarketResource struct {
	Resource string `json:"resource"`
	Capacity int64  `json:"capacity"` // units
	Issued   int64  `json:"issued"`   // licensed units
	Price    int64  `json:"price_micro"`
	Gini     int64  `json:"gini_ppm"` // standard coefficient of the holders' units
}

// Holder is an owner's account as of its last transaction. Tax accrued since then is not deducted.
type Holder struct {
	Owner    string       `json:"owner"`
	Balance  int64        `json:"balance_micro"`
	Declared int64        `json:"declared_micro"` // sum of the prices of its licenses
	Taxed    outcome.Time `json:"taxed"`          // tax is paid until this time
	Licenses []int64      `json:"licenses"`       // license numbers, ascending
	Holdings []Holding    `json:"holdings"`       // of each resource that it holds or has recalled, sorted by name
}

// Holding is what an owner has of one resource, in units.
type Holding struct {
	Resource string `json:"resource"`
	Units    int64  `json:"units"`
	Floor    int64  `json:"floor"`    // with the current holders; a newcomer lowers it
	Recalled int64  `json:"recalled"` // on the day (UTC) up to which its tax is paid
}

// Holders is one page of the market's accounts, sorted by owner.
type Holders struct {
	Holders []Holder `json:"holders"`
	Next    string   `json:"next,omitempty"` // `after` value for the next page; "" on the last page
}

// License is the right to use a number of units of a resource. Anyone may buy it at its declared price, or buy part of
// it at a prorated price, as long as its owner keeps the floor.
type License struct {
	Number   int64        `json:"license"`
	Owner    string       `json:"owner"`
	Resource string       `json:"resource"`
	Quantity int64        `json:"quantity"`    // units
	Price    int64        `json:"price_micro"` // declared by the owner
	Issued   outcome.Time `json:"issued"`
	Declared outcome.Time `json:"declared"` // when the price was declared
	Lapses   outcome.Time `json:"lapses"`   // when the license lapses unless the price is redeclared
}

// Licenses is one page of licenses, oldest first.
type Licenses struct {
	Licenses []License `json:"licenses"`
	Next     *int64    `json:"next,omitempty"` // `from` value for the next page; nil on the last page
}

// Epochs is one page of settlements, latest first.
type Epochs struct {
	Epochs []outcome.Epoch `json:"epochs"`
	Next   *int64          `json:"next,omitempty"` // `before` value for the next page; nil on the last page
}
