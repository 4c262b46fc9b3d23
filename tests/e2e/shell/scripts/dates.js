// The test runs in New York's time zone, whose clocks changed on 10 March and 3 November 2024.
const texts = [
  "Jan 15 2024 10:30 PM UTC", "15 Jan 2024 10:30:00 GMT+2", "15 Jan 2024 10:30:00 +02:00",
  "15 Jan 55 10:30:00 GMT", "2024", "2024-02", "2024-01-15", "2024-01-15T10:30", "2024-02-30",
  "2024-01-15 10:30:00", "2024-01-15 10:30:00.5Z", "2024-01-15T10:30:00.123456+0530", "2024-1-5",
  "2024/01/15", "1/2/2024", "1/2/24 12:05 AM", "01-02-2024", "March 1, 2026", "15-Jan-2024",
  "Mon, 15 Jan 2024 10:30:00 GMT", "Mon Jan 15 2024 10:30:00 GMT-0130 (Somewhere)",
  "1/15/2024, 12:30:00 PM", "2024-03-10T02:30", "2024-11-03T01:30", "+012024-01-15T00:00:00Z",
  "Jan 15 2024 10:30 GMT+130", "Jan 15 2024 10:30 +02", "2024-01-15T24:00:00Z", "10 Jan 12",
];
db.dates.insertMany(texts.map((_id) => ({ _id, at: new Date(_id), time: Date.parse(_id) })));
for (const text of ["2024-01-15T10:30", "20240115", "2024-01-15 10", "0050-01-01"]) {
  db.dates.insertOne({ at: ISODate(text) });
}
for (let hour = 0; hour < 9; hour++) {
  const moved = new Date(2024, 10, 2, hour);
  moved.setDate(moved.getDate() + 1);
  db.dates.insertOne({ at: new Date(2024, 2, 10, hour, 30), moved, hour: moved.getHours() });
}
const day = new Date(99, 0, 5, 6, 7);
db.dates.insertOne({
  type: typeof Date(), copy: new Date(day), isInvalid: isNaN(new Date("never")), zero: new Date(null),
  text: [day.toLocaleDateString(), day.toDateString(), day.toUTCString()],
});
