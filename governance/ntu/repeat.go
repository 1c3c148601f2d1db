package ntu

// Text is a sequence of words. Texts with the same source are counted once.
type Text struct {
	Source string
	Words  []string
}

// Position identifies a word by its text index and word index.
type Position struct{ Text, Word int }

// Repeat is a maximal repeated word sequence: extending it in either direction would reduce its number of occurrences.
type Repeat struct {
	Length    int        // in words
	Positions []Position // start of each occurrence; shared between repeats and must not be modified
}

// FindRepeats returns the repeats that are at least wordsMin words long and occur in at least sourcesMin sources. Both
// minimums must be positive. Repeats are sorted lexicographically, with words ranked by first appearance, except that a
// repeat follows any longer repeats that start with it. The steps result is the total number of loop iterations.
func FindRepeats(texts []Text, wordsMin, sourcesMin int) (repeats []Repeat, steps int64) {
	var s search
	s.join(texts)
	s.sortSuffixes()
	repeats = s.collect(s.commonLengths(), wordsMin, sourcesMin)
	return repeats, s.steps
}

// search has the joined texts. A position is an index of symbols, and a row is an index of order.
type search struct {
	symbols []int
	places  []Position // by position
	sources []int      // by text
	order   []int      // the suffix array: the position of each row
	rank    []int      // by position: the first row that is equal to its suffix, as far as they were compared
	steps   int64
}

// join names each word by its first position. Each text ends with a symbol of its own, so no repeat spans two.
func (s *search) join(texts []Text) {
	words := map[string]int{}
	sources := map[string]int{}
	for i, text := range texts {
		s.sources = append(s.sources, firstOf(sources, text.Source, i))
		for j, word := range text.Words {
			s.symbols = append(s.symbols, firstOf(words, word, len(s.symbols)))
			s.places = append(s.places, Position{i, j})
		}

		s.symbols = append(s.symbols, len(s.symbols))
		s.places = append(s.places, Position{i, len(text.Words)})
	}
	s.steps += int64(len(s.symbols))
}

func firstOf(seen map[string]int, name string, at int) int {
	if first, ok := seen[name]; ok {
		return first
	}
	seen[name] = at
	return at
}

// sortBySymbol sorts the suffixes by their first symbol, with a counting sort.
func (s *search) sortBySymbol() {
	size := len(s.symbols)
	starts := make([]int, size+1)
	for _, symbol := range s.symbols {
		starts[symbol+1]++
		s.steps++
	}
	for symbol := range size {
		starts[symbol+1] += starts[symbol]
		s.steps++
	}

	s.order = make([]int, size)
	s.rank = make([]int, size)
	filled := make([]int, size)
	for at, symbol := range s.symbols {
		s.rank[at] = starts[symbol]
		s.order[starts[symbol]+filled[symbol]] = at
		filled[symbol]++
		s.steps++
	}
}

// sortSuffixes doubles the compared length in each round (Manber and Myers, 1993). Positions wrap around. That changes
// no order, because the last symbol is unique and so ends every comparison.
func (s *search) sortSuffixes() {
	s.sortBySymbol()

	size := len(s.symbols)
	order := make([]int, size)
	rank := make([]int, size)
	filled := make([]int, size)
	for half, buckets := 1, 0; buckets < size; half *= 2 {
		// The second halves are sorted already. Taking them in that order sorts each bucket of first halves.
		for _, second := range s.order {
			at := (second - half + size) % size
			bucket := s.rank[at]
			order[bucket+filled[bucket]] = at
			filled[bucket]++
			s.steps++
		}

		buckets = 0
		start := 0
		previous := [2]int{-1, -1}
		for row, at := range order {
			if halves := [2]int{s.rank[at], s.rank[(at+half)%size]}; halves != previous {
				previous = halves
				start = row
				buckets++
			}
			rank[at] = start
			filled[row] = 0
			s.steps++
		}

		s.order, order = order, s.order
		s.rank, rank = rank, s.rank
	}
}

// commonLengths returns how many symbols each row shares with the next (Kasai et al., 2001). From one position to the
// next, that number falls by at most one, so no comparison starts again from zero.
func (s *search) commonLengths() []int {
	common := make([]int, len(s.symbols))
	length := 0
	for at, row := range s.rank {
		s.steps++
		if row == len(s.order)-1 {
			continue
		}

		for next := s.order[row+1]; s.symbols[at+length] == s.symbols[next+length]; length++ {
			s.steps++
		}
		common[row] = length
		length = max(length-1, 0)
	}
	return common
}

// collect visits each range of rows that share more symbols than they do with the rows around them. Such a run cannot
// grow to the right. It cannot grow to the left either if different symbols come before it.
func (s *search) collect(common []int, wordsMin, sourcesMin int) (repeats []Repeat) {
	type run struct{ firstRow, length int }
	open := []run{{}} // each is longer than the one below it
	places := make([]Position, len(s.order))
	tooFewFrom := s.tooFewSources(sourcesMin)
	sameBeforeFrom := 0

	for row, at := range s.order {
		s.steps++
		places[row] = s.places[at]
		if s.symbolBefore(row) != s.symbolBefore(sameBeforeFrom) {
			sameBeforeFrom = row
		}

		firstRow := row
		for open[len(open)-1].length > common[row] {
			s.steps++
			ended := open[len(open)-1]
			open = open[:len(open)-1]
			firstRow = ended.firstRow
			if ended.length >= wordsMin && firstRow < sameBeforeFrom && firstRow < tooFewFrom[row] {
				repeats = append(repeats, Repeat{Length: ended.length, Positions: places[firstRow : row+1 : row+1]})
			}
		}

		if open[len(open)-1].length < common[row] {
			open = append(open, run{firstRow, common[row]})
		}
	}
	return repeats
}

func (s *search) symbolBefore(row int) int {
	return s.symbols[(s.order[row]+len(s.symbols)-1)%len(s.symbols)]
}

// tooFewSources returns for each row where the longest range begins that ends there and has too few sources.
func (s *search) tooFewSources(sourcesMin int) []int {
	sourceOf := func(row int) int { return s.sources[s.places[s.order[row]].Text] }
	firstRows := make([]int, len(s.order))
	rowsOf := make([]int, len(s.sources))
	first := 0
	distinct := 0

	for row := range s.order {
		s.steps++
		rowsOf[sourceOf(row)]++
		if rowsOf[sourceOf(row)] == 1 {
			distinct++
		}

		for ; distinct >= sourcesMin; first++ {
			s.steps++
			rowsOf[sourceOf(first)]--
			if rowsOf[sourceOf(first)] == 0 {
				distinct--
			}
		}
		firstRows[row] = first
	}
	return firstRows
}
