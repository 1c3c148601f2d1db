package fsm

import "github.com/bizra/bizra/internal/enum"

// Observer measures the layers of the state machine. Apply calls Enter and Leave on its own goroutine. Layers do not
// nest. An observer must not influence what Apply does.
type Observer interface {
	Enter(Layer)
	Leave(Layer)
}

// Layer is a part of the evaluation of a proof.
type Layer uint8

// The layers, in the order in which they see a proof.
const (
	LayerClaims  Layer = iota // IHSAN, SNR, POLICY
	LayerFATE                 // rules of the constitution, and the four scores
	LayerSession              // the step and its node's hash
	LayerBudget               // the count of calls
	LayerMarket               // licenses, steps and epochs of the market
	LayerNTU                  // the update of the session's NTU
	LayerConduct              // the agent's reputation
	LayerLedger               // the entry and the replay window
)

//nolint:gochecknoglobals // constant
var layers = enum.Names[Layer]{Kind: "layer", List: []string{
	LayerClaims: "claims", LayerFATE: "fate", LayerSession: "session", LayerBudget: "budget",
	LayerMarket: "market", LayerNTU: "ntu", LayerConduct: "conduct", LayerLedger: "ledger",
}}

func (l Layer) String() string { return layers.String(l) }

// Layers returns all layers.
func Layers() (all []Layer) {
	for l := LayerClaims; l <= LayerLedger; l++ {
		all = append(all, l)
	}
	return all
}

// enterLayer tells the observer, which measures where evaluation spends its time, that a stage begins. It returns l,
// for use as in defer m.leaveLayer(m.enterLayer(l)).
func (m *Machine) enterLayer(l Layer) Layer {
	if m.cfg.Observer != nil {
		m.cfg.Observer.Enter(l)
	}
	return l
}

func (m *Machine) leaveLayer(l Layer) {
	if m.cfg.Observer != nil {
		m.cfg.Observer.Leave(l)
	}
}
