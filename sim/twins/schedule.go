package twins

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
	regionsMax        = 13 // at the start; regions that join take the remaining letters
	readReplicasMax   = 8
)

// Schedule describes a run of [Run] in words such as show:1:bc, which docs/spec/twins.md explains. A word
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

// setupConfig is the federation in which a schedule runs.
type setupConfig struct {
	liars                   []string
	regions, initialRegions int
	voters, readReplicas    int // in each region
	historyDays             int
	keepDays                int // of honest nodes; 0: everything
	delaySeed               int // of the delays of approvals; 0: operators approve at once
	hasParent               bool
}

// scheduleStep is a word with its arguments.
type scheduleStep struct {
	word    string
	numbers []int
	name    string
	run     func(*runner, scheduleStep) error
}

// keyword defines a word. It either changes the setup, wherever it stands, or is a step.
type keyword struct {
	// form names the arguments. REGION, REGIONS and OWNER are lowercase letters, and all others are numbers.
	form string
	set  func(*setupConfig, scheduleStep)
	run  func(*runner, scheduleStep) error
}

func keywords() map[string]keyword {
	return map[string]keyword{
		// The federation.
		"liar":          {form: "REGIONS", set: setLiars},
		"regions":       {form: "N", set: func(s *setupConfig, w scheduleStep) { s.regions = w.numbers[0] }},
		"initial":       {form: "N", set: func(s *setupConfig, w scheduleStep) { s.initialRegions = w.numbers[0] }},
		"voters":        {form: "N", set: func(s *setupConfig, w scheduleStep) { s.voters = w.numbers[0] }},
		"read-replicas": {form: "N", set: func(s *setupConfig, w scheduleStep) { s.readReplicas = w.numbers[0] }},
		"history":       {form: "DAYS", set: func(s *setupConfig, w scheduleStep) { s.historyDays = w.numbers[0] }},
		"keep":          {form: "DAYS", set: func(s *setupConfig, w scheduleStep) { s.keepDays = w.numbers[0] }},
		"delays":        {form: "SEED", set: func(s *setupConfig, w scheduleStep) { s.delaySeed = w.numbers[0] }},
		"parent":        {set: func(s *setupConfig, _ scheduleStep) { s.hasParent = true }},

		// What the liars do.
		"twin":    {form: "COPY", run: (*runner).cloneCopy},
		"backup":  {form: "COPY", run: (*runner).backUpCopy},
		"fork":    {form: "BACKUP", run: (*runner).forkFromBackup},
		"write":   {form: "COPY:N", run: (*runner).appendEntries},
		"rush":    {form: "COPY:N", run: (*runner).rushCertificates},
		"age":     {form: "COPY", run: (*runner).ageUntilPruned},
		"catchup": {run: (*runner).catchUp},
		"show":    {form: "COPY:REGIONS", run: (*runner).showCopy},
		"serve":   {form: "COPY:REGIONS", run: (*runner).serveEntriesOnly},
		"hide":    {form: "REGIONS", run: (*runner).hideCopies},
		"fresh":   {form: "COPY", run: (*runner).showCopyToNewMirrors},
		"operate": {form: "COPY:OWNER:KEY", run: (*runner).submitOperations},
		"readmit": {run: (*runner).readmit},

		// What happens to the honest regions meanwhile.
		"await":   {form: "REGION:N", run: (*runner).awaitCertificates},
		"join":    {run: (*runner).addRegion},
		"leave":   {form: "REGION", run: (*runner).removeRegion},
		"rekey":   {form: "REGION", run: (*runner).rekey},
		"restart": {form: "REGION:NODE", run: (*runner).restart},
		"revert":  {form: "REGION", run: (*runner).revertRegion},
		"stale":   {form: "REGION", run: (*runner).revertVoter},
		"recover": {form: "REGION:COPY", run: (*runner).recoverRegion},
		"away":    {form: "REGION", run: (*runner).takeRegionOffline},
		"cut":     {form: "REGION", run: (*runner).partitionRegion},
		"heal":    {run: (*runner).heal},
		"days":    {form: "N", run: (*runner).passDays},
		"wait":    {form: "SECONDS", run: (*runner).wait},
	}
}

func setLiars(s *setupConfig, w scheduleStep) { s.liars = strings.Split(w.name, "") }

func (s Schedule) parse() (setup setupConfig, steps []scheduleStep, err error) {
	if len(s) > scheduleWordsMax {
		return setup, nil, fmt.Errorf("the schedule has %d words, but at most %d are allowed", len(s), scheduleWordsMax)
	}

	setup = setupConfig{liars: []string{"a"}, regions: 4, initialRegions: 1, voters: 1, historyDays: 2, keepDays: 20}
	words := keywords()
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

func (w keyword) usage(name string) string { return strings.TrimSuffix(name+":"+w.form, ":") }

func (w keyword) parse(text string) (step scheduleStep, ok bool) {
	arguments := strings.Split(text, ":")[1:]
	kinds := strings.FieldsFunc(w.form, func(r rune) bool { return r == ':' })
	if len(arguments) != len(kinds) {
		return step, false
	}

	step = scheduleStep{word: text, run: w.run}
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

func (s setupConfig) check() error {
	inRange := func(word string, value, least, most int) error {
		if value < least || value > most {
			return fmt.Errorf("%s:%d is out of range: use %d to %d", word, value, least, most)
		}
		return nil
	}
	if err := cmp.Or(
		inRange("regions", s.regions, 4, regionsMax),
		inRange("initial", s.initialRegions, 1, s.regions),
		inRange("read-replicas", s.readReplicas, 0, readReplicasMax),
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
