// Usage: java Client.java URI. Writes two documents, and prints their values.
import com.mongodb.client.*;
import java.util.*;
import org.bson.Document;

class Client {
    public static void main(String[] arguments) {
        try (MongoClient client = MongoClients.create(arguments[0])) {
            MongoDatabase db = client.getDatabase("app");
            MongoCollection<Document> items = db.getCollection("items" + ProcessHandle.current().pid());
            items.insertMany(List.of(new Document("n", 1), new Document("n", 2)));
            db.runCommand(new Document("hello", 1));
            items.updateMany(new Document(), Document.parse("{$inc: {n: 20}}"));
            StringJoiner values = new StringJoiner(" ");
            for (Document item : items.find().sort(new Document("n", -1)).batchSize(1)) {
                values.add(item.get("n").toString());
            }
            System.out.println(values);
        }
    }
}
