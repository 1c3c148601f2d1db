package sim

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/bizra/bizra/fsm/fsmtest"
	"github.com/bizra/bizra/protocol/federation"
)

// Limits of a [Schedule].
const (
	scheduleWordsMax  = 200
	scheduleNumberMax = 400
	twinRegionsMax    = 13 // at the start; regions that join take the remaining letters
	twinMembersMax    = 8
)

// Schedule describes a run of [RunTwins] in words such as show:1:bc, which docs/reference/twins.md explains. A word
// that names a missing copy takes another one, and one that names a missing region does nothing. So a schedule can
// still run after any step was dropped.
type Schedule []string

// ParseSchedule splits a line into words, and checks them.
func ParseSchedule(line string) (Schedule, error) {
	schedule := Schedule(strings.Fields(line))
	_, _, err := schedule.parse()
	return schedule, err
}

// String returns the line that [ParseSchedule] reads.
func (s Schedule) String() string { return strings.Join(s, " ") }

// twinSetup is the federation in which a schedule runs.
type twinSetup struct {
	liars             []string
	regions, founders int
	voters, members   int // in each region
	historyDays       int
	keepDays          int // of honest nodes; 0: everything
	delaySeed         int // of the delays of approvals; 0: operators approve at once
	hasParent         bool
}

// twinStep is a word with its arguments.
type twinStep struct {
	word    string
	numbers []int
	name    string
	run     func(*twinsRun, twinStep) error
}

// twinWord defines a word. It either changes the setup, wherever it stands, or is a step.
type twinWord struct {
	// form names the arguments. REGION, REGIONS and OWNER are lowercase letters, and all others are numbers.
	form string
	set  func(*twinSetup, twinStep)
	run  func(*twinsRun, twinStep) error
}

func twinWords() map[string]twinWord {
	return map[string]twinWord{
		// The federation.
		"liar":          {form: "REGIONS", set: func(s *twinSetup, w twinStep) { s.liars = strings.Split(w.name, "") }},
		"regions":       {form: "N", set: func(s *twinSetup, w twinStep) { s.regions = w.numbers[0] }},
		"initial":       {form: "N", set: func(s *twinSetup, w twinStep) { s.founders = w.numbers[0] }},
		"voters":        {form: "N", set: func(s *twinSetup, w twinStep) { s.voters = w.numbers[0] }},
		"read-replicas": {form: "N", set: func(s *twinSetup, w twinStep) { s.members = w.numbers[0] }},
		"history":       {form: "DAYS", set: func(s *twinSetup, w twinStep) { s.historyDays = w.numbers[0] }},
		"keep":          {form: "DAYS", set: func(s *twinSetup, w twinStep) { s.keepDays = w.numbers[0] }},
		"delays":        {form: "SEED", set: func(s *twinSetup, w twinStep) { s.delaySeed = w.numbers[0] }},
		"parent":        {set: func(s *twinSetup, _ twinStep) { s.hasParent = true }},

		// What the liars do.
		"twin":    {form: "COPY", run: (*twinsRun).twin},
		"backup":  {form: "COPY", run: (*twinsRun).backup},
		"fork":    {form: "BACKUP", run: (*twinsRun).fork},
		"write":   {form: "COPY:N", run: (*twinsRun).write},
		"rush":    {form: "COPY:N", run: (*twinsRun).rush},
		"age":     {form: "COPY", run: (*twinsRun).age},
		"catchup": {run: (*twinsRun).catchUp},
		"show":    {form: "COPY:REGIONS", run: (*twinsRun).show},
		"serve":   {form: "COPY:REGIONS", run: (*twinsRun).serve},
		"hide":    {form: "REGIONS", run: (*twinsRun).hide},
		"fresh":   {form: "COPY", run: (*twinsRun).fresh},
		"operate": {form: "COPY:OWNER:KEY", run: (*twinsRun).operate},
		"readmit": {run: (*twinsRun).readmit},

		// What happens to the honest regions meanwhile.
		"await":   {form: "REGION:N", run: (*twinsRun).await},
		"join":    {run: (*twinsRun).join},
		"leave":   {form: "REGION", run: (*twinsRun).leave},
		"rekey":   {form: "REGION", run: (*twinsRun).rekey},
		"restart": {form: "REGION:NODE", run: (*twinsRun).restart},
		"revert":  {form: "REGION", run: (*twinsRun).revert},
		"stale":   {form: "REGION", run: (*twinsRun).stale},
		"recover": {form: "REGION:COPY", run: (*twinsRun).recoverRegion},
		"away":    {form: "REGION", run: (*twinsRun).away},
		"cut":     {form: "REGION", run: (*twinsRun).cut},
		"heal":    {run: (*twinsRun).heal},
		"days":    {form: "N", run: (*twinsRun).days},
		"wait":    {form: "SECONDS", run: (*twinsRun).wait},
	}
}

func (s Schedule) parse() (setup twinSetup, steps []twinStep, err error) {
	if len(s) > scheduleWordsMax {
		return setup, nil, fmt.Errorf("the schedule has %d words, but at most %d are allowed", len(s), scheduleWordsMax)
	}

	setup = twinSetup{liars: []string{"a"}, regions: 4, founders: 1, voters: 1, historyDays: 2, keepDays: 20}
	words := twinWords()
	for _, text := range s {
		name, _, _ := strings.Cut(text, ":")
		word, known := words[name]
		if !known {
			return setup, nil, fmt.Errorf("unknown word %q; valid words are %s",
				name, strings.Join(slices.Sorted(maps.Keys(words)), ", "))
		}

		step, ok := word.parse(text)
		switch {
		case !ok:
			return setup, nil, fmt.Errorf("%q is malformed: expected %s with numbers from 0 to %d",
				text, word.usage(name), scheduleNumberMax)
		case word.set != nil:
			word.set(&setup, step)
		default:
			steps = append(steps, step)
		}
	}
	return setup, steps, setup.check()
}

func (w twinWord) usage(name string) string { return strings.TrimSuffix(name+":"+w.form, ":") }

func (w twinWord) parse(text string) (step twinStep, ok bool) {
	arguments := strings.Split(text, ":")[1:]
	kinds := strings.FieldsFunc(w.form, func(r rune) bool { return r == ':' })
	if len(arguments) != len(kinds) {
		return step, false
	}

	step = twinStep{word: text, run: w.run}
	for i, argument := range arguments {
		if kinds[i] == "REGION" || kinds[i] == "REGIONS" || kinds[i] == "OWNER" {
			step.name = argument
			if argument == "" || strings.Trim(argument, regionLetters) != "" {
				return step, false
			}
			continue
		}

		number, err := strconv.Atoi(argument)
		if err != nil || number < 0 || number > scheduleNumberMax {
			return step, false
		}
		step.numbers = append(step.numbers, number)
	}
	return step, true
}

// regionLetters has the name of each region.
const regionLetters = "abcdefghijklmnopqrstuvwxyz"

func (s twinSetup) check() error {
	inRange := func(word string, value, least, most int) error {
		if value < least || value > most {
			return fmt.Errorf("%s:%d is out of range: use %d to %d", word, value, least, most)
		}
		return nil
	}
	if err := cmp.Or(
		inRange("regions", s.regions, 4, twinRegionsMax),
		inRange("initial", s.founders, 1, s.regions),
		inRange("read-replicas", s.members, 0, twinMembersMax),
		inRange("history", s.historyDays, 2, scheduleNumberMax),
	); err != nil {
		return err
	}

	if s.voters != 1 && s.voters != 3 && s.voters != 5 {
		return fmt.Errorf("voters:%d is out of range: use 1, 3 or 5", s.voters)
	}

	// With more liars, nothing is guaranteed, and every violation would be a false alarm.
	if tolerated := federation.FaultsTolerated(s.regions); len(s.liars) > tolerated {
		return fmt.Errorf("%d regions tolerate at most %d Byzantine, not %d; add more regions",
			s.regions, tolerated, len(s.liars))
	}

	names := fsmtest.RegionNames(s.regions)
	for i, liar := range s.liars {
		if !slices.Contains(names, liar) || slices.Contains(s.liars[:i], liar) {
			return fmt.Errorf("liar:%s must list different regions from a to %s",
				strings.Join(s.liars, ""), names[len(names)-1])
		}
	}
	return nil
}

// Shrink drops words from a failing schedule, until it needs each of the remaining ones to fail. It calls fails only
// with valid schedules.
func (s Schedule) Shrink(fails func(Schedule) bool) Schedule {
	// dropEach tries each run of some words, from the end, because later words depend on earlier ones.
	dropEach := func(words int) (dropped bool) {
		for end := len(s); end >= words; {
			shorter := slices.Concat(s[:end-words], s[end:])
			if _, _, err := shorter.parse(); err != nil || !fails(shorter) {
				end -= words
				continue
			}

			s = shorter
			end -= words
			dropped = true
		}
		return dropped
	}

	// Most words do not matter, and dropping several at once saves runs.
	dropEach(4)
	for dropped := true; dropped; {
		dropped = dropEach(1)
	}
	return s
}
