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

// repeatFinder finds maximal repeats with a suffix array over the concatenated texts. A position is an index into
// symbols, and a row is an index into suffixArray.
type repeatFinder struct {
	symbols     []int
	positions   []Position // the text and word at each position
	sources     []int      // the source ID of each text
	suffixArray []int      // the starting positions of all suffixes, in sorted order
	rank        []int      // for each position, the first row whose suffix has the same prefix so far
	steps       int64
}

// concatenate joins the texts into one sequence of integer symbols. A word's symbol is the position of its first
// occurrence.
func (s *repeatFinder) concatenate(texts []Text) {
	words := map[string]int{}
	sources := map[string]int{}
	for i, text := range texts {
		s.sources = append(s.sources, internID(sources, text.Source, i))
		for j, word := range text.Words {
			s.symbols = append(s.symbols, internID(words, word, len(s.symbols)))
			s.positions = append(s.positions, Position{i, j})
		}

		// End each text with a unique separator, so that no repeat spans two texts.
		s.symbols = append(s.symbols, len(s.symbols))
		s.positions = append(s.positions, Position{i, len(text.Words)})
	}
	s.steps += int64(len(s.symbols))
}

// internID returns the ID that seen holds for name. If there is none, it stores and returns id.
func internID(seen map[string]int, name string, id int) int {
	if first, ok := seen[name]; ok {
		return first
	}
	seen[name] = id
	return id
}

// sortByFirstSymbol initializes suffixArray and rank with a counting sort of the suffixes by their first symbol.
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

// buildSuffixArray sorts all suffixes by prefix doubling (Manber and Myers, 1993). Each round sorts them by their first
// 2·half symbols, until every suffix has its own bucket. Positions wrap around, which does not affect the order,
// because the last symbol is unique and ends every comparison.
func (s *repeatFinder) buildSuffixArray() {
	s.sortByFirstSymbol()

	size := len(s.symbols)
	order := make([]int, size)
	rank := make([]int, size)
	filled := make([]int, size)
	for half, buckets := 1, 0; buckets < size; half *= 2 {
		// The second halves are already sorted. Visiting them in that order sorts each bucket of equal first halves.
		for _, second := range s.suffixArray {
			at := (second - half + size) % size
			bucket := s.rank[at]
			order[bucket+filled[bucket]] = at
			filled[bucket]++
			s.steps++
		}

		// Assign new ranks. A bucket starts wherever the ranks of the two halves change.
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

// lcpArray returns, for each row, the length of the longest common prefix (LCP) of its suffix and the next row's. It
// uses Kasai's algorithm (2001): from one position to the next, the LCP shrinks by at most one, so no comparison
// restarts from zero.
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

// collectRepeats returns the maximal repeats that have at least wordsMin words and occur in at least sourcesMin
// sources. It enumerates the LCP intervals: ranges of rows whose suffixes share a longer prefix with each other than
// with the neighboring rows. Such a prefix cannot be extended to the right.
func (s *repeatFinder) collectRepeats(lcp []int, wordsMin, sourcesMin int) (repeats []Repeat) {
	type interval struct{ firstRow, length int }
	stack := []interval{{}} // the open intervals, by increasing prefix length
	positions := make([]Position, len(s.suffixArray))
	tooFewSourcesFrom := s.sourceWindowStarts(sourcesMin)
	samePrecedingFrom := 0 // the suffixes from this row on are all preceded by the same symbol

	for row, at := range s.suffixArray {
		s.steps++
		positions[row] = s.positions[at]
		if s.precedingSymbol(row) != s.precedingSymbol(samePrecedingFrom) {
			samePrecedingFrom = row
		}

		// Close each interval whose prefix the next row does not share.
		firstRow := row
		for stack[len(stack)-1].length > lcp[row] {
			s.steps++
			ended := stack[len(stack)-1]
			stack = stack[:len(stack)-1]
			firstRow = ended.firstRow

			// The prefix cannot be extended to the left either if its occurrences follow different symbols.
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

// precedingSymbol returns the symbol before the suffix in row. For position 0, it wraps around to the last separator.
func (s *repeatFinder) precedingSymbol(row int) int {
	return s.symbols[(s.suffixArray[row]+len(s.symbols)-1)%len(s.symbols)]
}

// sourceWindowStarts returns, for each row, the start of the longest range of rows that ends there and has fewer than
// sourcesMin distinct sources. A range that starts earlier has enough. It uses a sliding window.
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
