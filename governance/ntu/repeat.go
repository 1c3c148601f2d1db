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
	var s repeatFinder
	s.concatenate(texts)
	s.buildSuffixArray()
	repeats = s.collectRepeats(s.lcpArray(), wordsMin, sourcesMin)
	return repeats, s.steps
}

// repeatFinder has the joined texts. A position is an index of symbols, and a row is an index of order.
type repeatFinder struct {
	symbols     []int
	positions   []Position // by position
	sources     []int      // by text
	suffixArray []int      // the suffix array: the position of each row
	rank        []int      // by position: the first row that is equal to its suffix, as far as they were compared
	steps       int64
}

// concatenate names each word by its first position. Each text ends with a symbol of its own, so no repeat spans two.
func (s *repeatFinder) concatenate(texts []Text) {
	words := map[string]int{}
	sources := map[string]int{}
	for i, text := range texts {
		s.sources = append(s.sources, internID(sources, text.Source, i))
		for j, word := range text.Words {
			s.symbols = append(s.symbols, internID(words, word, len(s.symbols)))
			s.positions = append(s.positions, Position{i, j})
		}

		s.symbols = append(s.symbols, len(s.symbols))
		s.positions = append(s.positions, Position{i, len(text.Words)})
	}
	s.steps += int64(len(s.symbols))
}

func internID(seen map[string]int, name string, id int) int {
	if first, ok := seen[name]; ok {
		return first
	}
	seen[name] = id
	return id
}

// sortByFirstSymbol sorts the suffixes by their first symbol, with a counting sort.
func (s *repeatFinder) sortByFirstSymbol() {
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

	s.suffixArray = make([]int, size)
	s.rank = make([]int, size)
	filled := make([]int, size)
	for at, symbol := range s.symbols {
		s.rank[at] = starts[symbol]
		s.suffixArray[starts[symbol]+filled[symbol]] = at
		filled[symbol]++
		s.steps++
	}
}

// buildSuffixArray doubles the compared length in each round (Manber and Myers, 1993). Positions wrap around. That
// changes no order, because the last symbol is unique and so ends every comparison.
func (s *repeatFinder) buildSuffixArray() {
	s.sortByFirstSymbol()

	size := len(s.symbols)
	order := make([]int, size)
	rank := make([]int, size)
	filled := make([]int, size)
	for half, buckets := 1, 0; buckets < size; half *= 2 {
		// The second halves are sorted already. Taking them in that order sorts each bucket of first halves.
		for _, second := range s.suffixArray {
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

		s.suffixArray, order = order, s.suffixArray
		s.rank, rank = rank, s.rank
	}
}

// lcpArray returns how many symbols each row shares with the next (Kasai et al., 2001). From one position to the
// next, that number falls by at most one, so no comparison starts again from zero.
func (s *repeatFinder) lcpArray() []int {
	lcp := make([]int, len(s.symbols))
	length := 0
	for at, row := range s.rank {
		s.steps++
		if row == len(s.suffixArray)-1 {
			continue
		}

		for next := s.suffixArray[row+1]; s.symbols[at+length] == s.symbols[next+length]; length++ {
			s.steps++
		}
		lcp[row] = length
		length = max(length-1, 0)
	}
	return lcp
}

// collectRepeats visits each range of rows that share more symbols than they do with the rows around them. Such a run
// cannot grow to the right. It cannot grow to the left either if different symbols come before it.
func (s *repeatFinder) collectRepeats(lcp []int, wordsMin, sourcesMin int) (repeats []Repeat) {
	type interval struct{ firstRow, length int }
	stack := []interval{{}} // each is longer than the one below it
	positions := make([]Position, len(s.suffixArray))
	tooFewSourcesFrom := s.sourceWindowStarts(sourcesMin)
	samePrecedingFrom := 0

	for row, at := range s.suffixArray {
		s.steps++
		positions[row] = s.positions[at]
		if s.precedingSymbol(row) != s.precedingSymbol(samePrecedingFrom) {
			samePrecedingFrom = row
		}

		firstRow := row
		for stack[len(stack)-1].length > lcp[row] {
			s.steps++
			ended := stack[len(stack)-1]
			stack = stack[:len(stack)-1]
			firstRow = ended.firstRow
			if ended.length >= wordsMin && firstRow < samePrecedingFrom && firstRow < tooFewSourcesFrom[row] {
				repeats = append(repeats, Repeat{Length: ended.length, Positions: positions[firstRow : row+1 : row+1]})
			}
		}

		if stack[len(stack)-1].length < lcp[row] {
			stack = append(stack, interval{firstRow, lcp[row]})
		}
	}
	return repeats
}

func (s *repeatFinder) precedingSymbol(row int) int {
	return s.symbols[(s.suffixArray[row]+len(s.symbols)-1)%len(s.symbols)]
}

// sourceWindowStarts returns for each row where the longest range begins that ends there and has too few sources.
func (s *repeatFinder) sourceWindowStarts(sourcesMin int) []int {
	sourceOf := func(row int) int { return s.sources[s.positions[s.suffixArray[row]].Text] }
	firstRows := make([]int, len(s.suffixArray))
	rowsBySource := make([]int, len(s.sources))
	first := 0
	distinct := 0

	for row := range s.suffixArray {
		s.steps++
		rowsBySource[sourceOf(row)]++
		if rowsBySource[sourceOf(row)] == 1 {
			distinct++
		}

		for ; distinct >= sourcesMin; first++ {
			s.steps++
			rowsBySource[sourceOf(first)]--
			if rowsBySource[sourceOf(first)] == 0 {
				distinct--
			}
		}
		firstRows[row] = first
	}
	return firstRows
}
