import java.io.*;
import java.nio.charset.StandardCharsets;
import java.util.*;
import org.apache.lucene.analysis.*;
import org.apache.lucene.analysis.custom.CustomAnalyzer;
import org.apache.lucene.analysis.tokenattributes.*;
import org.apache.lucene.document.*;
import org.apache.lucene.index.*;
import org.apache.lucene.search.*;
import org.apache.lucene.store.ByteBuffersDirectory;
import org.apache.lucene.util.QueryBuilder;

/**
 * Answers requests with Lucene, one per line. Fields are separated by tabs, and texts are in Base64.
 * The requests are written by tests/support/lucene.py.
 */
public class Reference {
    static Analyzer analyzer;
    static IndexWriter writer;
    static IndexSearcher searcher;

    public static void main(String[] arguments) throws Exception {
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.US_ASCII));
        for (String line; (line = input.readLine()) != null; ) {
            String[] fields = line.split("\t", -1);
            String text = new String(Base64.getDecoder().decode(fields[1]), StandardCharsets.UTF_8);
            System.out.println(String.join(" ", answer(fields[0], text)));
        }
    }

    static List<String> answer(String request, String text) throws Exception {
        switch (request) {
            case "analyzer":
                return begin((Analyzer) Class.forName(text).getConstructor().newInstance());
            case "snowball":
                return begin(CustomAnalyzer.builder().withTokenizer("standard")
                    .addTokenFilter("lowercase").addTokenFilter("snowballPorter", "language", text)
                    .build());
            case "stopWords":
                var words = new ArrayList<String>();
                // DutchAnalyzer has a stop set, but is no StopwordAnalyzerBase.
                for (Object word : analyzer instanceof StopwordAnalyzerBase base
                        ? base.getStopwordSet()
                        : (CharArraySet) analyzer.getClass().getMethod("getDefaultStopSet").invoke(null))
                    words.add(encoded(new String((char[]) word)));
                return words;
            case "text":
                writer.addDocument(List.of(new TextField("t", text, Field.Store.NO)));
                var tokens = new ArrayList<String>();
                for (Token token : tokens(text)) tokens.add(encoded(token.term) + ":" + token.position);
                return tokens;
            default:
                return hits(query(request, text));
        }
    }

    static List<String> begin(Analyzer chosen) throws IOException {
        analyzer = chosen;
        searcher = null;
        var config = new IndexWriterConfig(chosen).setRAMBufferSizeMB(256);
        writer = new IndexWriter(new ByteBuffersDirectory(), config);
        return List.of();
    }

    static Query query(String kind, String text) throws IOException {
        var builder = new QueryBuilder(analyzer);
        switch (kind) {
            case "any": return builder.createBooleanQuery("t", text);
            case "all": return builder.createBooleanQuery("t", text, BooleanClause.Occur.MUST);
            case "phrase": return builder.createPhraseQuery("t", text);
            case "slop": return builder.createPhraseQuery("t", text, 2);
            case "fuzzy":
                var any = new BooleanQuery.Builder();
                for (Token token : tokens(text))
                    any.add(new FuzzyQuery(new Term("t", token.term), 1), BooleanClause.Occur.SHOULD);
                return any.build();
            default: throw new IllegalArgumentException(kind);
        }
    }

    static List<String> hits(Query query) throws IOException {
        if (searcher == null) searcher = new IndexSearcher(DirectoryReader.open(writer));
        var hits = new ArrayList<String>();
        if (query != null)
            for (ScoreDoc hit : searcher.search(query, Integer.MAX_VALUE).scoreDocs)
                hits.add(hit.doc + ":" + hit.score);
        return hits;
    }

    record Token(String term, int position) {}

    static List<Token> tokens(String text) throws IOException {
        var tokens = new ArrayList<Token>();
        try (TokenStream stream = analyzer.tokenStream("t", text)) {
            var term = stream.addAttribute(CharTermAttribute.class);
            var increment = stream.addAttribute(PositionIncrementAttribute.class);
            stream.reset();
            for (int position = -1; stream.incrementToken(); )
                tokens.add(new Token(term.toString(), position += increment.getPositionIncrement()));
            stream.end();
        }
        return tokens;
    }

    static String encoded(String text) {
        return Base64.getEncoder().encodeToString(text.getBytes(StandardCharsets.UTF_8));
    }
}
