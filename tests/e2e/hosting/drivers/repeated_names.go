// Usage: client URI. Builds requests by appending to a bson.D, and prints their results.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func codes[T any](_ T, err error) []int {
	var failure mongo.ServerError
	if errors.As(err, &failure) {
		return failure.ErrorCodes()
	}
	return nil
}

func twice(name string, first, second any) bson.D {
	return append(bson.D{{Key: name, Value: first}}, bson.E{Key: name, Value: second})
}

func main() {
	ctx := context.Background()
	client := must(mongo.Connect(options.Client().ApplyURI(os.Args[1])))
	db, name := client.Database("app"), fmt.Sprint("numbers", os.Getpid())
	items := db.Collection(name)
	for n := 0; n < 10; n++ {
		must(items.InsertOne(ctx, bson.M{"_id": n, "n": n, "owner": n % 2}))
	}
	show := func(label string, cursor *mongo.Cursor) {
		var found []struct{ N int }
		must(0, cursor.All(ctx, &found))
		fmt.Println(label, found)
	}
	between := twice("n", bson.M{"$gte": 6}, bson.M{"$lt": 8})
	show("range", must(items.Find(ctx, between)))
	owned := twice("$or", []bson.M{{"owner": 1}}, []bson.M{{"n": 2}, {"n": 3}})
	show("or", must(items.Find(ctx, owned)))
	fmt.Println("ne", must(items.CountDocuments(ctx, bson.M{"n": twice("$ne", 1, 2)})))
	must(0, db.CreateView(ctx, name+"view", name, []bson.M{{"$match": between}}))
	show("view", must(db.Collection(name+"view").Find(ctx, bson.M{})))
	must(0, db.CreateCollection(ctx, name+"valid", options.CreateCollection().SetValidator(between)))
	fmt.Println("validator", codes(db.Collection(name+"valid").InsertOne(ctx, bson.M{"n": 1})))

	both := twice("$set", bson.M{"x": 1}, bson.M{"y": 1})
	must(items.UpdateByID(ctx, 0, both))
	model := mongo.NewClientUpdateManyModel().SetFilter(between).SetUpdate(both)
	must(client.BulkWrite(ctx, []mongo.ClientBulkWrite{{Database: "app", Collection: name, Model: model}}))
	show("set", must(items.Find(ctx, bson.M{"x": 1, "y": 1})))
	fmt.Println("inc", codes(items.UpdateByID(ctx, 0, bson.M{"$inc": twice("x", 1, 2)})))
	fmt.Println("sort", codes(items.Find(ctx, bson.M{}, options.Find().SetSort(twice("n", 1, -1)))))
	fmt.Println("deleted", must(items.DeleteMany(ctx, between)).DeletedCount)
}
