using System.Runtime.CompilerServices;

[assembly: InternalsVisibleTo("Ticketing.Adapter")]
[assembly: InternalsVisibleTo("Ticketing.AspNetCore")]
[assembly: InternalsVisibleTo("Ticketing.Tests")]
