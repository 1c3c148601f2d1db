package origin

import (
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"strings"
	"unicode"
)

// Key is the secret of a conversation's hashes. Without it, nobody can test a guess or search for a collision.
type Key [16]byte

// Hash identifies an address, a word, a pair of words, a link or an approved name.
type Hash uint64

func (h Hash) bucket() int { return int(h % buckets) }

// The domains of hashes.
const (
	ofAddress = 'a'
	ofWords   = 'w'
	ofName    = 'n'
	ofLink    = 'l'
)

func (k Key) hash(domain byte, texts ...string) Hash {
	message := make([]byte, 0, 2*sha256.BlockSize)
	message = append(message, k[:]...)
	message = append(message, domain)
	for _, text := range texts {
		message = append(message, ' ')
		message = append(message, text...)
	}

	sum := sha256.Sum256(message)
	return Hash(binary.LittleEndian.Uint64(sum[:]))
}

func (k Key) hashTarget(target Target) Hash {
	if target.Kind == Name {
		return k.hash(ofName, slices.Collect(words(target.Text))...)
	}
	return k.hash(ofAddress, target.Text)
}

func (k Key) hashLink(link string) Hash { return k.hash(ofLink, slices.Collect(words(link))...) }

// Hashes returns what [FromApproval] needs to know about the targets of a call.
func (k Key) Hashes(targets []Target) (hashes []Hash) {
	for _, target := range targets {
		if target.Kind != Unrated {
			hashes = append(hashes, k.hashTarget(target))
		}
	}
	return hashes
}

// Observation is a text as a [Memory] learns it. Making one is the slow part, and needs no access to the memory.
type Observation struct {
	Outside bool   // strangers may have written the text
	Parts   Parts  // of a result
	Source  string // the caller's short description of the call, for [Target.Source]; it is stored as it is
	Alarm   string // why the conversation is suspect from now on; it is copied into every later [Rating]

	key       Key
	ofPerson  bool
	isPrompt  bool
	isPrinted bool // see [unvouched]
	writes    bool // the call may have stored its input
	inputCut  bool
	seen      [buckets]map[Hash]Provenance
	size      int
}

// FromPrompt returns the observation of a person's words. It reads the first [TextBytesMax].
func FromPrompt(key Key, text string) *Observation {
	lesson := &Observation{key: key, ofPerson: true, isPrompt: true}
	texts := []string{text[:min(len(text), TextBytesMax)]}
	lesson.addAddresses(Person, texts, nil)
	lesson.addWords(Person, texts)
	return lesson
}

// FromApproval returns the observation that a person has agreed to targets; see [Key.Hashes].
func FromApproval(targets []Hash) *Observation {
	lesson := &Observation{ofPerson: true}
	for _, hash := range targets {
		lesson.add(Person, hash)
	}
	return lesson
}

// FromResult returns the observation of what a call returned, as JSON or as plain text.
func FromResult(key Key, call *Call, output []byte) *Observation {
	arguments, complete := call.arguments()
	author := call.authorOfResult(arguments, complete)
	lesson := &Observation{key: key, Outside: author == strangers, isPrinted: author == unvouched, Parts: Split(output)}
	all := slices.Concat(lesson.Parts.Fields, lesson.Parts.Prose)

	// A result does not vouch for an address of its own call. Otherwise `echo` would make any address local.
	echoed := map[string]bool{}
	for _, argument := range arguments {
		for _, address := range findAddresses(argument, anyHost) {
			echoed[address] = true
		}
	}

	if call.class() == command || call.class() == builtIn {
		// A denial names the destination, even if the command has put it together.
		for _, destination := range call.Destinations {
			echoed[publicHost(destination)] = true
		}
	}

	if call.mayStoreInput() {
		lesson.writes = true
		lesson.addAddresses(written, arguments, nil)
		lesson.inputCut = !complete || lesson.size == HashesMax
	}

	// An error that names a call's order must not make the retry require approval. Only an SDK's call is known to have
	// passed the rules: in a transcript, a denied call has a result too.
	if call.FromSDK && call.Declared != nil && call.Declared.IdempotentMillis > 0 {
		for _, target := range call.Targets() {
			if target.Kind == Name {
				lesson.add(Field, key.hashTarget(target))
			}
		}
	}

	switch {
	case author == strangers && complete:
		lesson.addAddresses(Prose, lesson.Parts.Prose, echoed)
		lesson.addAddresses(Field, lesson.Parts.Fields, echoed)
		lesson.addWords(Prose, lesson.Parts.Prose)
		lesson.addWords(Field, lesson.Parts.Fields)
	case author == strangers:
		lesson.addAddresses(Prose, all, echoed)
		lesson.addWords(Prose, all)
	case author == unvouched:
		// The words of all builds and tests would fill the memory, and make most names noise.
		lesson.addAddresses(printed, all, echoed)
		lesson.addLinks(all)
	case author == contributors:
		lesson.addAddresses(Exposed, all, echoed)
	default:
		lesson.addAddresses(Local, all, echoed)
	}
	return lesson
}

// IsUntrusted reports whether the observation can make a target noise. Only then is its Source needed.
func (l *Observation) IsUntrusted() bool { return l.Outside || l.isPrinted }

// IsEmpty reports whether the observation would change no memory, as that of most local results.
func (l *Observation) IsEmpty() bool {
	hasContent := l.size > 0 || l.Alarm != ""
	hidesText := l.inputCut || (l.isPrinted && l.Parts.Cut)
	changesState := l.Outside || l.isPrompt
	return !hasContent && !hidesText && !changesState
}

// addLinks adds whole links, so that the agent may follow them.
func (l *Observation) addLinks(texts []string) {
	endsLink := func(r rune) bool { return unicode.IsSpace(r) || strings.ContainsRune("\"'`<>()[]", r) }
	for _, text := range texts {
		for token := range strings.FieldsFuncSeq(text, endsLink) {
			if _, link, found := strings.Cut(token, "://"); found && publicHost(token) != "" {
				l.add(Prose, l.key.hashLink(link))
			}
		}
	}
}

func (l *Observation) addAddresses(origin Provenance, texts []string, except map[string]bool) {
	// Source code is full of names with dots.
	hosts := anyHost
	if origin&(Local|Exposed|written) != 0 {
		hosts = evidentHost
	}

	for _, text := range texts {
		for _, address := range findAddresses(text, hosts) {
			if !except[address] {
				l.add(origin, l.key.hash(ofAddress, address))
			}
		}
	}
}

// addWords also adds the pairs that span two texts, because a first and a last name are often two fields.
func (l *Observation) addWords(origin Provenance, texts []string) {
	previous := ""
	for _, text := range texts {
		for word := range words(text) {
			l.add(origin, l.key.hash(ofWords, word))
			if previous != "" {
				l.add(origin, l.key.hash(ofWords, previous, word))
			}
			previous = word
		}
	}
}

func (l *Observation) add(origin Provenance, hash Hash) {
	if l.size == HashesMax {
		l.Parts.Cut = true
		return
	}

	bucket := l.seen[hash.bucket()]
	if bucket == nil {
		bucket = map[Hash]Provenance{}
		l.seen[hash.bucket()] = bucket
	}
	if bucket[hash] == Nowhere {
		l.size++
	}
	bucket[hash] |= origin
}
