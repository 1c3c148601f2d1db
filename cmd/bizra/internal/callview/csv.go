package callview

import (
	"cmp"
	"encoding/csv"
	"io"
	"maps"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/bizra/bizra/governance/effect"
	"github.com/bizra/bizra/guard/condition"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/outcome"
	"github.com/bizra/bizra/sdk/wire"
	"github.com/bizra/bizra/sdk/wire/describe"
)

// CSV writes calls as RFC 4180 records that are safe to open in a spreadsheet. The first column says whether a record
// is a call or a line of a statement, which is then in the column statement. New columns come last.
type CSV struct {
	out       *csv.Writer
	hasHeader bool
}

// csvColumns returns the names of the columns after the first, each with its value for a call.
func csvColumns(call *wire.Call) [][2]string {
	arguments, _ := pci.Parse([]byte(call.Arguments), pci.Limits{BytesMax: math.MaxInt}) // it may have none
	readable := cmp.Or(call.Arguments, call.Command)
	if arguments.Kind() != pci.NullKind {
		readable = format.PlainJSON(arguments)
	}

	return [][2]string{
		{"id", call.ID},
		{"time", call.At},
		{"claimed_time", call.Claimed},
		{"agent_id", call.AgentID},
		{"agent", call.Agent},
		{"person", call.Person},
		{"conversation", call.Conversation},
		{"context", call.Context},
		{"key", call.Key},
		{"tool", call.Tool},
		{"arguments", readable},
		{"arguments_state", call.ArgumentsState},
		{"effect", describe.MainEffect(call)},
		{"verdict", string(call.Verdict)},
		{"charged_entry", numberOrEmpty(call.ChargedEntry())},
		{"rule", call.Rule},
		{"other_rules", strings.Join(call.OtherRules, " ")},
		{"claimed_cleared", effect.RulesOfConditions(call.ClaimedCleared)},
		{"claimed_rule", call.ClaimedRule},
		{"approver", describe.Approver(call)},
		{"approver_id", call.Approver}, // a name is not unique
		{"request_entry", numberOrEmpty(call.RequestEntry)},
		{"request_state", string(call.RequestState)},
		{"approval_entry", numberOrEmpty(call.Grant)},
		{"policy_version", numberOrEmpty(call.PolicyVersion)},
		{"policy", call.Policy},
		{"result", describe.ResultOf(call)},
		{"output", call.Output},
		{"digest", call.Digest},
		{statementColumn, ""},
		{"amount", amountOf(call, arguments)},
		{"currency", arguments.At("currency").String()},
		{"counted_amounts", listAmounts(call)},
		{"approvals", listApprovals(call)},
	}
}

const statementColumn = "statement"

// amountOf returns the argument amount as a decimal, or else a payment's only one that a limit counts. The ledger keeps
// those after an erasure.
func amountOf(call *wire.Call, arguments pci.Value) string {
	millionths, isKnown := call.Amounts["amount"]
	if sent, err := condition.Amount(arguments, "amount"); err == nil {
		millionths, isKnown = sent, true
	}
	movesMoney := slices.ContainsFunc(call.Effects, func(e effect.Effect) bool { return e.What == effect.Money })
	if !isKnown && movesMoney && len(call.Amounts) == 1 {
		millionths, isKnown = slices.Collect(maps.Values(call.Amounts))[0], true
	}

	if sent := arguments.At("amount"); !isKnown || millionths < 0 {
		if sent.Kind() == pci.NumberKind { // no limit can count it
			return format.PlainJSON(sent)
		}
		return ""
	}
	return effect.FormatAmount(millionths)
}

// listAmounts returns the amounts that count toward limits, as in "amount=450.5 fee=2".
func listAmounts(call *wire.Call) string {
	var amounts []string
	for _, name := range slices.Sorted(maps.Keys(call.Amounts)) {
		if call.Amounts[name] >= 0 {
			amounts = append(amounts, format.Word(name)+"="+effect.FormatAmount(call.Amounts[name]))
		}
	}
	return strings.Join(amounts, " ")
}

// listApprovals returns who has approved a call, and when, as in "fay 2027-01-08T10:15:20.766Z, gil …".
func listApprovals(call *wire.Call) string {
	signatures := slices.Clip(call.AlsoApprovedBy)
	if call.Grant != 0 || call.RequestState == outcome.RequestApproved {
		last := outcome.Signature{ApprovedBy: cmp.Or(call.ApprovedBy, call.Approver), At: call.ApprovedAt}
		signatures = append(signatures, last)
	}

	var approvals []string
	for _, signature := range signatures {
		text := format.Word(signature.ApprovedBy)
		if signature.At != 0 {
			text += " " + signature.At.String()
		}
		approvals = append(approvals, text)
	}
	return strings.Join(approvals, ", ")
}

func numberOrEmpty(number int64) string {
	if number == 0 {
		return ""
	}
	return strconv.FormatInt(number, 10)
}

// NewCSV returns a writer of calls. The caller must end it with [CSV.End].
func NewCSV(out io.Writer) *CSV { return &CSV{out: csv.NewWriter(out)} }

// Add writes a call.
func (c *CSV) Add(call *wire.Call) error {
	record := []string{"call"}
	for _, column := range csvColumns(call) {
		record = append(record, column[1])
	}
	return c.write(record)
}

// End writes a statement about the calls. It comes last, so a file without one was cut off.
func (c *CSV) End(statement []string) error {
	for _, line := range statement {
		record := make([]string, len(csvHeader()))
		record[0] = "statement"
		record[slices.Index(csvHeader(), statementColumn)] = line
		if err := c.write(record); err != nil {
			return err
		}
	}

	c.out.Flush()
	return c.out.Error()
}

func csvHeader() []string {
	names := []string{"kind"}
	for _, column := range csvColumns(&wire.Call{}) {
		names = append(names, column[0])
	}
	return names
}

func (c *CSV) write(record []string) error {
	if !c.hasHeader {
		c.hasHeader = true
		if err := c.out.Write(csvHeader()); err != nil {
			return err
		}
	}

	for i, cell := range record {
		record[i] = escapeFormula(cell)
	}
	return c.out.Write(record)
}

// formulaStart matches what begins a formula in a spreadsheet, also in full-width characters.
const formulaStart = `[\s"]*[=+\-@＝＋－＠]`

var (
	formulaCell = regexp.MustCompile(`^` + formulaStart)
	// In many locales, a spreadsheet splits lines at semicolons, and so begins a cell in the middle of ours.
	formulaAfterSemicolon = regexp.MustCompile(`;` + formulaStart)
)

// escapeFormula returns a cell that no spreadsheet evaluates. An agent chooses most of the text. In a JSON string,
// the escape of a semicolon keeps its meaning.
func escapeFormula(cell string) string {
	cell = formulaAfterSemicolon.ReplaceAllStringFunc(format.Escape(cell), func(match string) string {
		return `\u003b` + strings.TrimPrefix(match, ";")
	})

	if formulaCell.MatchString(cell) {
		return "'" + cell
	}
	return cell
}
