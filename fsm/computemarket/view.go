package computemarket

import (
	"fmt"

	"github.com/bizra/bizra/fsm/internal/kv"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/governance/market"
)

// Status is the state of a region's market at the last entry.
type Status struct {
	Head      market.Head
	Rules     market.Rules
	Resources [market.ResourceCount]ResourceStatus
	Gini      market.Gini // highest of any resource
}

// ResourceStatus describes how the units of one resource are held.
type ResourceStatus struct {
	Shares market.Shares
	Gini   market.Gini
}

// statusOf returns a market's totals (Head), its rules, and the status of each resource.
func statusOf(opened *market.Market) Status {
	s := Status{Head: opened.Head(), Rules: opened.Rules(), Gini: opened.HighestGini()}
	for resource := range market.ResourceCount {
		s.Resources[resource] = ResourceStatus{Shares: opened.Shares(resource), Gini: opened.Gini(resource)}
	}
	return s
}

// Status returns the status of the market in memory. ok is false if the market is not open.
func (x *Exchange) Status() (status Status, ok bool) {
	if x.market == nil {
		return Status{}, false
	}
	return statusOf(x.market), true
}

// View reads the market in one state. Any goroutine may use it.
type View struct{ state store.Reader }

// NewView returns a view of the market in a state.
func NewView(state store.Reader) View { return View{state: state} }

func (v View) open(rules market.Rules) (*market.Market, error) {
	return market.Open(records{kv.NewTx(v.state, v.state)}, rules) // the transaction is never committed
}

// Status computes the status of the market under the active rules. That takes a pass over all holders.
func (v View) Status(rules market.Rules) (*Status, error) {
	opened, err := v.open(rules)
	if err != nil {
		return nil, err
	}
	return new(statusOf(opened)), nil
}

// Audit checks that the market's records are consistent under the active rules.
func (v View) Audit(rules market.Rules) error {
	opened, err := v.open(rules)
	if err != nil {
		return err
	}
	return opened.Audit()
}

// LastEpoch returns the number of the last settled epoch, the market's hourly tax period, or 0.
func (v View) LastEpoch() (int64, error) {
	var head market.Head
	_, err := kv.Load(v.state, stateMarket.Key(""), &head)
	return head.Epoch, err
}

// Holder returns an owner's record in the market, or [store.ErrNotFound]. Tax since the owner's last action is not
// deducted yet.
func (v View) Holder(owner string) (*market.Holder, error) {
	what := fmt.Sprintf("owner %.80q in the market", owner)
	return kv.Get[market.Holder](v.state, stateHolder.Key(owner), what)
}

// Holders lists the records of owners whose names come after the given one, sorted by name. It returns at most
// min(countMax, [kv.PageMax]) items.
func (v View) Holders(after string, countMax int) ([]market.Holder, error) {
	return kv.List[market.Holder](v.state, stateHolder, stateHolder.After(after), countMax)
}

// License returns the license with a number, or [store.ErrNotFound]. It may have lapsed since its holder's last action.
func (v View) License(number int64) (*market.License, error) {
	return kv.Get[market.License](v.state, stateLicense.Indexed(number), fmt.Sprintf("license %d", number))
}

// Licenses lists the licenses starting at a number, in order. It returns at most min(countMax, [kv.PageMax]) items.
func (v View) Licenses(from int64, countMax int) ([]market.License, error) {
	return kv.List[market.License](v.state, stateLicense, stateLicense.Indexed(max(from, 0)), countMax)
}
