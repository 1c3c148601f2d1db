// Package condition evaluates the CEL expression in a rule's `when` field.
//
// Because arguments are agent-controlled, evaluation is stricter than standard CEL: it is an error to compare values of
// different types or to access a field that exists with different capitalization. On any error, the rule applies. CPU
// and memory use are bounded for all expressions, since project files may be malicious.
//
// Conditions are evaluated on the agent's machine and on the region's leader. The state machine must not evaluate them,
// because results can depend on the clock and the library version.
package condition

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"cel.dev/cel-go/common/cost"
	"cel.dev/cel-go/common/types"
	"cel.dev/cel-go/common/types/ref"
	"cel.dev/cel-go/interpreter"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/internal/lru"
	"github.com/bizra/bizra/pci"
)

// Facts is what conditions know about a call.
type Facts struct {
	Tool    string
	Args    pci.Value // null has no arguments; any other value that is no object is the argument "input"
	Context pci.Value // an object, or null
	Now     time.Time

	// Each of these is called at most once, when a condition reads its variable. nil stands for an empty list.
	Programs func() ([]string, error)
	Earlier  func() ([]EarlierCall, error)
}

// SetNow sets Now from microseconds since the Unix epoch, for callers that must have no access to a clock.
func (f *Facts) SetNow(micros int64) { f.Now = time.UnixMicro(micros) }

// EarlierCall is an allowed call of the same conversation.
type EarlierCall struct {
	Tool string
	At   time.Time
	Done bool      // it has ended, and did not fail
	Args pci.Value // see [Keep]; with null, reading them is an error
}

// cachedMax has room for the conditions of all layers.
const cachedMax = 1024

// Cache has the compiled conditions that were used last. It is safe for concurrent use.
type Cache struct {
	byText lru.Cache[string, func() (*compiled, error)]
}

// NewCache returns an empty cache.
func NewCache() *Cache {
	return &Cache{byText: lru.New[string, func() (*compiled, error)](cachedMax)}
}

func (c *Cache) get(text string) (*compiled, error) {
	once, found := c.byText.Get(text)
	if !found {
		once = sync.OnceValues(func() (*compiled, error) { return compile(text) })
		c.byText.Add(text, once)
	}
	return once()
}

// NeedsOnlyCall reports whether the tool, its arguments and the time decide a condition. That is also true of one that
// does not compile, because it always holds.
func (c *Cache) NeedsOnlyCall(text string) bool {
	condition, err := c.get(text)
	return err != nil || !readsClaim(condition.uses.Variables)
}

// ReadsNow reports whether a condition reads the time.
func (c *Cache) ReadsNow(text string) bool {
	condition, err := c.get(text)
	return err == nil && slices.Contains(condition.uses.Variables, "now")
}

// Share names the rules that share an [Evaluation]. Otherwise a costly rule in audit mode, or of another layer, could
// make a rule apply.
type Share struct {
	Layer effect.Layer
	Audit bool
}

// ShareOf returns the share of a rule.
func ShareOf(rule *effect.Rule) Share {
	layer, _ := effect.SplitName(rule.Name)
	return Share{Layer: layer, Audit: rule.Audit}
}

// Evaluation evaluates conditions for one call. They share [CostMax]. It is not safe for concurrent use.
type Evaluation struct {
	// Deadline ends the evaluation with [ErrCost] too, unless it is zero. Set it before the first condition if they may
	// be hostile, because compiling them has no cost.
	Deadline time.Time
	// Yield is called between steps. It may block, and may be nil. Set it before the first condition.
	Yield func()

	cache     *Cache
	variables variables
	spent     *cost.Tracker // nil before the first condition
}

// Begin begins an evaluation. The facts must not change during it.
func (c *Cache) Begin(facts *Facts) *Evaluation {
	return &Evaluation{cache: c, variables: variables{facts: facts, known: map[string]ref.Val{}}}
}

// Hide makes it an error to read some variables. A result without an error then holds whatever their values are.
func (e *Evaluation) Hide(variables ...string) {
	for _, name := range variables {
		e.variables.known[name] = types.NewErr("unknown")
	}
}

// Evaluate reports whether a condition is true. With an error it returns true too, so that the rule applies. The error
// may be [ErrCost], and may quote a value of the call.
func (e *Evaluation) Evaluate(text string) (bool, error) {
	result, err := e.evaluate(text)
	if _, canceled := errors.AsType[interpreter.EvalCancelledError](err); canceled {
		return true, ErrCost
	}
	if err != nil {
		return true, err
	}

	holds, isBool := result.(types.Bool)
	if !isBool {
		return true, fmt.Errorf("the result is %s, not true or false", kindOf(result))
	}
	return bool(holds), nil
}

func (e *Evaluation) evaluate(text string) (_ ref.Val, err error) {
	pricing := costEstimator{deadline: e.Deadline, yield: e.Yield}
	if e.spent == nil {
		e.spent, err = cost.NewTracker(pricing, cost.TrackerLimit(CostMax))
		if err != nil {
			return nil, err
		}
	}
	if e.spent.ActualCost() > CostMax || pricing.isLate() {
		return nil, ErrCost
	}

	condition, err := e.cache.get(text)
	if err != nil {
		return nil, err
	}

	frame, err := interpreter.NewExecutionFrame(&e.variables)
	if err != nil {
		return nil, err
	}
	defer frame.Close()

	frame.SetCostTracker(e.spent)
	result, _, err := condition.program.Eval(frame)
	return result, err
}
