"""The stop words of `$text`, as differences from the lists in `stop_words`.

The differences were measured by asking MongoDB about 25,000 common words of each language. Its
Turkish list has `ý` and `þ` in place of `ı` and `ş`, so the correct spellings are not stop words.
"""

from __future__ import annotations

from typing import Final

from psdb_query.text.stop_words import stop_words

_ADDED: Final[dict[str, str]] = {
    "finnish": "noin",
    "french": """
        a alors aucun aussi autre avant avoir bon car ceux chaque ci comme comment dedans dehors
        depuis deux devrait doit donc dos droite dès début elles encore eusses eussiez eussions
        fais fait faites fois font force fusses fussiez fussions haut hors juste là maintenant
        moins mot ni nommés nouveau nouveaux où parce parole personne personnes peu peut plupart
        pourquoi quand seulement si sien sous sujet tandis tellement tels tous tout trop très
        valeur voient vont vu ça état être devoir devrez devriez devrions devrons devront dois faire
        nom nommé nommée vois voit""",
    "german": "unse unsem unsen unses",
    "hungarian": "cikkek cikkeket egyre ison jó keressünk nagyobb újabb újra",
    "italian": """
        adesso allora altre altri altro ancora avere dentro ecco facciano facciate faccio
        facemmo facendo facesse facessero facessi facessimo faceste facesti faceva facevamo
        facevano facevate facevi facevo fai farai faranno fare farebbe farebbero farei faremmo
        faremo fareste faresti farete farà farò fecero feci fino fra me no però poco qua quasi
        qui quindi senza sopra sotto starai staranno starebbe starebbero starei staremmo staremo
        stareste staresti starete starà starò stava stavamo stavano stavate stavi stavo stemmo
        stesse stessero stessi stessimo stesso steste stesti stette stettero stetti stiano
        stiate te vai giù pochi stare""",
    "norwegian": "båe deires",
    "portuguese": """
        estejamos estes estivera estiverem estivermos estivessem estivéramos estivéssemos formos
        fôssemos hajamos houvera houverem houveremos houveria houveriam houvermos houverão
        houveríamos houvesse houvessem houvéramos houvéssemos somos tenhamos teríamos tivera
        tiverem tivermos tivéramos tivéssemos""",
    "romanian": """
        aceeasi acelasi acestei acestia acestui adica aiurea ala alaturi alt alta alte altfel
        alti altii altul anume apoi as asa astazi astfel atare atat atata atatea atatia ati atit
        atita atitea atitia atunci avut b ba c ca cam cand capat careia carora caruia cat catre
        cea ceea cei ceilalti cele celor ci cind cit cita cite citeva citi citiva conform cui d
        daca dat deasupra decit degraba desi despre dupa e exact f fara fata fel foarte fost g
        geaba h ii il imi in inainte inapoi inca incit insa intr intre isi iti j k l m ma mare
        mod multa multe multi n ni niciodata niste nostri nou noua numai or p pai parca pina
        plus putini r s sa sai si sint sintem sus t ti toata tocmai toti totul totusi tuturor u
        ul ului unii unul v va vom vor x z""",
    "russian": "говорил ем жизнь кажется од ри ро сегодня сказал сказала сказать",
    "spanish": """
        estuvierais estuvieran estuvieras estuvieseis estuviesen estuvieses estuviéramos
        estuviésemos hubierais hubieran hubieras hubieseis hubiesen hubieses hubiéramos
        hubiésemos tuvierais tuvieran tuvieras tuvieseis tuviesen tuvieses tuviéramos tuviésemos""",
    "turkish": """
        altmýþ altý bazý beþ bin birkez birþey birþeyi doksan dokuz dört elli iki katrilyon kýrk
        milyar milyon mý nasýl on onlari onlarýn otuz sekiz seksen trilyon yedi yetmiþ yirmi yüz
        üç þey þeyden þeyi þeyler þu þuna þunda þundan þunu""",
}
_REMOVED: Final[dict[str, str]] = {
    "danish": "aldrig",
    "french": "c s étée étées",
    "german": "unsere unserem unseren unserer unseres",
    "hungarian": "is",
    "portuguese": "estar haver ser ter",
    "romanian": """
        această aceeași acei acele acești aceștia acord aibă alea altcineva astea astăzi aveți
        aș așadar ați cinci când cât câte câtva câți că căci cărei căror cărui către dacă
        datorită dată dau deoarece departe deși dinaintea doi două drept după eşti fiecare fii
        fim fiu fiți fără ieri lângă mea mei mele mereu meu mie mine multă mulți mă nicăieri
        niște noastre noastră nostru noștri oricare oricine oricând oricât oriunde poate printr
        pânã sunteți sînt să săi său ta tale tine toată totuși toți tăi tău undeva vi voastre
        voastră vostru vouă voștri vă îi îl îmi împotriva în înainte înaintea încotro încât
        între întrucât îți și ți ție""",
    "russian": """
        впрочем еще зачем конечно лучше ничего опять перед по под после потом потому почти при
        про сейчас теперь чего чем через что чтоб чтобы чуть""",
    "turkish": """
        ancak aslında az bazen bazı beri bile birçok birşey bize bunlar bunları bunların burada
        böyle böylece değil diğer dolayı dolayısıyla edecek eden ederek edilecek ediliyor
        edilmesi ediyor etmesi etti ettiği ettiğini eğer göre halen hangi hatta henüz herhangi
        herkes herkesin hiçbir ilgili itibaren itibariyle işte kadar karşın kendi kendilerine
        kendini kendisi kendisine kendisini kimse mi mı nasıl nedenle o olan olarak oldu
        olduklarını olduğu olduğunu olmadı olmadığı olmak olması olmayan olmaz olsa olsun olup
        olur olursa oluyor onları onların onun oysa pek rağmen sadece tarafından var yapacak
        yapmak yaptı yaptığı yaptığını yapılan yapılması yapıyor yerine yine yoksa zaten öyle
        üzere şey şeyden şeyi şeyler şu şuna şunda şundan şunu""",
}


def text_index_stop_words(language: str) -> frozenset[str]:
    """Return the words that a text index omits, given the English name of its language."""
    added, removed = (table.get(language, "").split() for table in (_ADDED, _REMOVED))
    return stop_words(language).union(added).difference(removed)
