package ui

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
)

// graph draws steps in rows and lanes, which are also the units of its coordinates. The template "graph" stretches it
// over the rows beside it.
type graph struct {
	Lines, Denied, Back string // SVG paths
	Points              []point
	Rows, Lanes         int
}

type point struct {
	Lane, Row int
	Class     string
}

const (
	graphLeft = 1.3 // room for the arrows of rollbacks, in lanes
	above     = -1  // the row of a step that is not shown
)

// Width returns the width in lanes.
func (g *graph) Width() float64 { return graphLeft + float64(max(g.Lanes, 2)) - 0.3 }

// X and Y return the position of a point in percent.
func (g *graph) X(p point) float64 { return (graphLeft + float64(p.Lane)) * 100 / g.Width() }
func (g *graph) Y(p point) float64 { return (0.5 + float64(p.Row)) * 100 / float64(g.Rows) }

// addStep puts a step into the next row. The line from each parent stays in the parent's lane, and bends in the last
// row.
func (g *graph) addStep(lane int, class string, parents ...point) point {
	p := point{lane, g.Rows, class}
	for _, from := range parents {
		g.extendLane(from, p.Row-1)
		bend := &g.Lines
		if strings.HasSuffix(class, "stop") {
			bend = &g.Denied
		}
		*bend += fmt.Sprintf("M%d %dc0 .7 %[3]d .3 %[3]d 1", from.Lane, p.Row-1, lane-from.Lane)
	}

	g.Points = append(g.Points, p)
	g.Rows++
	g.Lanes = max(g.Lanes, lane+1)
	return p
}

// extendLane continues the lane of a step down to a row.
func (g *graph) extendLane(from point, row int) {
	g.Lanes = max(g.Lanes, from.Lane+1)
	if from.Row < row {
		g.Lines += fmt.Sprintf("M%d %dV%d", from.Lane, from.Row, row)
	}
}

// addRollbackArrow draws the arrow of a rollback.
func (g *graph) addRollbackArrow(from, to point) {
	g.Back += fmt.Sprintf("M%d %dH-.5q-.45 0 -.45 -.3V%.1fq0 -.3 .45 -.3H%.1fm-.2 -.11l.2 .11 -.2 .11",
		from.Lane, from.Row, float64(to.Row)+0.3, float64(to.Lane)-0.3)
}

const callsAround = 4 // number of calls shown before and after the selected one

// nearCalls is the calls of a session around one of them, in order of time. A continuous line connects the calls that
// ran. A call that did not run is the end of a branch. The calls of a subagent have their own line.
type nearCalls struct {
	Graph   *graph
	Rows    []nearCall
	Earlier string // address of all calls of the session, if there are more
}

type nearCall struct {
	Text, Link, Time, Note, Class string
	Here                          bool
}

// neighborsOf returns a call with its neighbors in the session, as rows and as a graph.
func (q *request) neighborsOf(call *wire.Call, filters *filter) (*nearCalls, error) {
	if call.Session == "" {
		return nil, nil //nolint:nilnil // a call without a session has no graph
	}

	before, err := q.calls.List(q.Context(), wire.CallQuery{
		LedgerSession: call.Session,
		Before:        call.Number,
		Limit:         callsAround,
	})
	if err != nil {
		return nil, err
	}

	after, err := q.calls.List(q.Context(), wire.CallQuery{
		LedgerSession: call.Session,
		After:         call.Number,
		Limit:         callsAround,
	})
	if err != nil {
		return nil, err
	}

	calls := append(append(slices.Clone(before.Calls), after.Calls...), *call)
	slices.SortFunc(calls, func(a, b wire.Call) int { return cmp.Compare(a.Number, b.Number) })

	near := &nearCalls{Graph: new(graph)}
	if before.Next != 0 || after.Next != 0 {
		near.Earlier = new(filter).urlWith("/calls", "session", call.Session)
	}

	last := map[string][]point{} // the last call that ran, by subagent
	if before.Next != 0 {
		last[""] = []point{{Row: above}}
	}

	for i := range calls {
		is := &calls[i]
		shown := nearCall{
			Text:  lineOf(is),
			Link:  filters.urlWith("/calls/"+is.ID, "", ""),
			Time:  q.formatTime(is.At),
			Here:  is.ID == call.ID,
			Class: verdictClass(is.Verdict),
		}
		if is.Verdict != outcome.Allowed {
			shown.Note = string(is.Verdict)
		}

		// Subagents have the second lane. A call that did not run stands one lane further out, and is nobody's parent.
		lane := 0
		parent := last[is.Subagent]
		if is.Subagent != "" {
			lane = 1
			shown.Note = cmp.Or(shown.Note, "helper")
		}
		if parent == nil {
			parent = last[""]
		}
		if !is.MayHaveRun() {
			lane++
		}

		p := near.Graph.addStep(lane, "m "+shown.Class, parent...)
		if is.MayHaveRun() {
			last[is.Subagent] = []point{p}
		}
		if shown.Here {
			near.Graph.Points = append(near.Graph.Points, point{p.Lane, p.Row, "here"})
		}
		near.Rows = append(near.Rows, shown)
	}

	return near, nil
}
