package origin

import (
	"slices"
	"strings"

	"github.com/bizra/bizra/guard/internal/act"
	"github.com/bizra/bizra/guard/internal/lexicon"
	"github.com/bizra/bizra/guard/internal/match"
)

// readingVerbs is narrower than the reading verbs of package act: export and login harm nothing, but have a target.
var readingVerbs = append(lexicon.List("reading-verbs"), lexicon.List("querying-verbs")...)

// meaning is what the name of a tool says about it.
type meaning int

const (
	reads         meaning = iota // get_balance, slack_list_channels
	mayRead                      // the verb is ambiguous: get_deploy_status and query_delete, web_fetch and mark_read
	mayHaveNoVerb                // the reading word may be the object: list_subscribe, mailing_list
	acts                         // invite, update_mailing_list, search_and_notify
)

// readName interprets the name of a tool.
func readName(tool string) meaning {
	name := wordsOfName(tool)
	at := slices.IndexFunc(name, isReadingVerb)
	if at < 0 || slices.ContainsFunc(name[:at], isChangingVerb) || hasSecondAction(name) {
		return acts
	}

	rest := name[at+1:]
	hasOtherVerb := slices.ContainsFunc(rest, isChangingVerb)
	hasPluralObject := slices.ContainsFunc(rest, isPlural)
	isAlsoNoun := act.Parse("delete", name[at]).Thing == "part"

	// A verb that only reads has an object. A last word of two letters is a particle, as in check_in.
	lacksObject := len(name) > 1 && (len(rest) == 0 || len(rest[0]) <= 2)
	switch {
	case isAlsoNoun && (hasOtherVerb || !hasPluralObject):
		return mayHaveNoVerb
	case hasOtherVerb, lacksObject:
		return mayRead
	}
	return reads
}

// wordsOfName leaves out the name of the server, which says nothing about the tool.
func wordsOfName(tool string) []string { return act.Words(tool[strings.LastIndex(tool, "__")+1:]) }

func isReadingVerb(word string) bool { return match.In(word, readingVerbs...) }

func isChangingVerb(word string) bool { return !match.In(act.Parse(word).Verb, "", "read") }

// hasSecondAction reports whether a conjunction joins an action to a reading verb. It may also join two objects, as in
// get_users_and_groups.
func hasSecondAction(name []string) bool {
	for i := 1; i < len(name)-1; i++ {
		isConjunction := match.In(name[i], "and", "or", "then")
		onlyReads := isReadingVerb(name[i+1]) && (isReadingVerb(name[i-1]) || isReadingVerb(name[0]))
		if isConjunction && !onlyReads && !isPlural(name[i+1]) {
			return true
		}
	}
	return false
}

func isPlural(word string) bool { return strings.HasSuffix(word, "s") }
